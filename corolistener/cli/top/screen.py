"""Fits sections of rows into the width and the height of a terminal. Colour only repeats what the words say."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from corolistener.cli.common.terminal import safe_text

STYLES = {"alarm": "bold white on red", "error": "red", "warning": "yellow", "note": "dim", "title": "bold"}
GAP = 2
TEXT_LEAST = 24
CELL_LEAST = 12
"""Columns between two cells; the width below which a row's text gets lines of its own; the width to which a cell is cut."""
ROWS_MOST = 100
"""The rows of one section, in a report without a limit of height."""


class Row(NamedTuple):
    """`cells` are aligned with those of the other rows. `text` follows them, and is wrapped. `level` is a key of STYLES."""

    cells: Sequence[str] = ()
    text: str = ""
    level: str = ""


@dataclass(frozen=True, slots=True)
class Section:
    """Rows, of which the first are the most important.

    - `title`: shown above the rows.
    - `more`: what the rows are, and the command that lists all of them.
    - `optional`: the numbers of the columns that a narrow terminal omits, in this order.
    - `share`: its weight when the lines of the screen are divided.
    - `total`: the number of rows, if `rows` has only the first ones.
    """

    rows: Sequence[Row]
    title: Row | None = None
    more: str = "`corolistener top --once`"
    optional: Sequence[int] = ()
    share: int = 1
    total: int = 0


def lay_out(console: Console, sections: Sequence[Section], height: int | None = None) -> list[Text]:
    """Return lines that are no wider than the console. The first section is shortened only if it alone is too high."""
    drawn = [_Drawn(console, each, height) for each in sections if each.rows]
    if height is not None:
        _divide_height(drawn, height)
    found = [line for each in drawn for line in each.visible_lines()][1:]
    return found[:height]


def _divide_height(drawn: list["_Drawn"], height: int) -> None:
    """Choose how many rows each section shows. The next row goes to the section that has the fewest lines for its share."""
    growing = drawn[1:]
    left = height + 1 - drawn[0].height
    for each in growing:
        each.shown = 0
    while growing:
        each = min(growing, key=lambda it: it.height / it.section.share)
        before = each.height
        each.shown += 1
        if each.height - before > left:
            each.shown -= 1
            growing.remove(each)
        elif each.shown == len(each.rows):
            growing.remove(each)
        left -= each.height - before


class _Drawn:
    """A section as lines. `shown` is the number of rows that get a place."""

    def __init__(self, console: Console, section: Section, height: int | None) -> None:
        self.section = section
        self._console = console
        self._width = console.width
        self._tall = None if height is None else max(3, height // 6)
        """The lines of one row's text. A longer reason would not get a place at all."""
        titles = [section.title] if section.title else []
        rows = list(islice(section.rows, height or ROWS_MOST))
        self._columns = self._fit_columns([*titles, *rows])
        self._title = [line for each in titles for line in self._draw_row(each)]
        self.rows = [list(self._draw_row(each)) for each in rows]
        self.shown = len(rows)

    @property
    def _hidden(self) -> int:
        return max(self.section.total, len(self.section.rows)) - self.shown

    @property
    def height(self) -> int:
        return self.shown and 1 + len(self._title) + sum(map(len, self.rows[: self.shown])) + bool(self._hidden)

    def visible_lines(self) -> Iterator[Text]:
        if self.shown:
            yield from (Text(), *self._title, *(line for row in self.rows[: self.shown] for line in row))
            if self._hidden:
                yield _truncate_to_width(safe_text(f"{self._hidden} more: {self.section.more}", STYLES["note"]), self._width)

    def _fit_columns(self, rows: list[Row]) -> dict[int, int]:
        """Return the width of each column that is shown, by its number."""
        most = max(CELL_LEAST, self._width // 3)
        cells = zip(*(each.cells for each in rows), strict=True)
        columns = {at: min(most, max(cell_len(safe_text(cell).plain) for cell in each)) for at, each in enumerate(cells)}
        for at in self.section.optional:
            if sum(columns.values()) + GAP * (len(columns) - 1) > self._width:
                del columns[at]
        return {at: width for at, width in columns.items() if width}

    def _draw_row(self, row: Row) -> Iterator[Text]:
        style = STYLES.get(row.level, "")
        first = Text(style=style)
        for at, width in self._columns.items():
            first.append(_truncate_to_width(safe_text(row.cells[at]), width)).pad_right(width + GAP)
            first.truncate(sum(each + GAP for number, each in self._columns.items() if number <= at))
        beside = not self._columns or self._width - first.cell_len >= min(TEXT_LEAST, cell_len(row.text))
        indent = first.cell_len if beside else GAP
        rest = list(safe_text(row.text).wrap(self._console, max(1, self._width - indent), overflow="fold")) if row.text else []
        if self._tall is not None and len(rest) > self._tall:
            rest[self._tall - 1 :] = [_truncate_to_width(Text(" ").join(rest[self._tall - 1 :]), max(1, self._width - indent))]
        if beside and rest:
            first.append(rest.pop(0))
        for line in (first, *(Text(" " * indent, style).append(each) for each in rest)):
            line.rstrip()
            yield _truncate_to_width(line, self._width)


def _truncate_to_width(text: Text, width: int) -> Text:
    """Shorten a text, and mark that with an ASCII character, which every mail and terminal can show."""
    if text.cell_len > width:
        text.truncate(width - 1, overflow="crop")
        text.append("~")
    return text
