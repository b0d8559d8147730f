"""Figures: measured values, their goals, and how they are printed."""

import statistics
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple


class Row(NamedTuple):
    """A figure as it is printed and recorded."""

    name: str
    n: str
    median: str
    min: str
    max: str
    unit: str
    target: str
    reached: str


@dataclass(frozen=True, slots=True)
class Figure:
    """Values of one kind. `median` and `most`: the goals for the median and the maximum, or None; `note`: how the values were
    measured."""

    name: str
    unit: str
    values: tuple[float, ...]
    median: float | None = None
    most: float | None = None
    note: str = ""

    @property
    def reached(self) -> bool | None:
        """Whether the goal is reached, or None without a goal."""
        if self.median is None and self.most is None:
            return None
        good = self.median is None or statistics.median(self.values) <= self.median
        return good and (self.most is None or max(self.values) <= self.most)

    @property
    def goal(self) -> str:
        """The goal as text."""
        parts = [f"median ≤ {self.median:g}"] if self.median is not None else []
        parts += [f"worst ≤ {self.most:g}"] if self.most is not None else []
        return ", ".join(parts)

    def row(self) -> Row:
        """Return the figure as text."""
        median, least, most = map(number, (statistics.median(self.values), min(self.values), max(self.values)))
        verdict = {None: "", True: "yes", False: "NO"}[self.reached]
        return Row(self.name, str(len(self.values)), median, least, most, self.unit, self.goal, verdict)

    def plain(self) -> dict[str, Any]:
        """Return the figure as a value for JSON."""
        median = statistics.median(self.values)
        return {
            "name": self.name, "unit": self.unit, "count": len(self.values), "median": median, "min": min(self.values),
            "max": max(self.values), "goal": self.goal, "reached": self.reached, "note": self.note, "values": list(self.values),
        }  # fmt: skip


def number(value: float) -> str:
    """Return the number with about three significant digits and without exponent."""
    whole = isinstance(value, int) or abs(value) >= 100
    return f"{value:.0f}" if whole else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def table(figures: Iterable[Figure]) -> list[str]:
    """Return aligned columns for a terminal: numbers to the right, text to the left."""
    rows = [Row._fields, *(figure.row() for figure in figures)]
    widths = [max(len(row[column]) for row in rows) for column in range(len(Row._fields))]
    right = range(1, 5)
    return [
        "  ".join(cell.rjust(widths[at]) if at in right else cell.ljust(widths[at]) for at, cell in enumerate(row)).rstrip()
        for row in rows
    ]


def notes(figures: Iterable[Figure]) -> list[str]:
    """Return how the figures were measured, each note once."""
    return list(dict.fromkeys(figure.note for figure in figures if figure.note))
