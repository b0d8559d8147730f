"""Timestamps of events from several sources: lines of the daemon's log, and facts of witnesses and probes. Times are wall clock
in ns. All nodes of a lab share this clock, so the times can be compared."""

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

Fact = dict[str, Any]
Wanted = Callable[[Fact], bool]
MS = 1_000_000
CUT_OFF = ("lease-ended", "quorum-lost")
"""The log codes by which a node shows that it has noticed its isolation. Either can come first."""
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
LEVELS = frozenset({"DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"})


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the daemon's log. `wall`: when its event arrived."""

    wall: int
    level: str
    code: str
    fields: dict[str, str] = field(default_factory=dict)


def line(text: str) -> Line | None:
    """Parse a line `TIME LEVEL code key=value …`. Returns None for any other text, for example a traceback."""
    words = text.split(" ", 3)
    if len(words) < 3 or words[1] not in LEVELS:
        return None
    try:
        passed = datetime.fromisoformat(words[0]) - EPOCH
    except (ValueError, TypeError):
        return None
    rest = words[3] if len(words) > 3 else ""
    return Line(passed // timedelta(microseconds=1) * 1000, words[1], words[2], dict(fields(rest)))


def fields(text: str) -> Iterable[tuple[str, str]]:
    """Yield the `key=value` pairs of a line. A quoted value is JSON."""
    decoder = json.JSONDecoder()
    while (text := text.lstrip()) and "=" in text:
        name, _, text = text.partition("=")
        if text.startswith('"'):
            try:
                value, end = decoder.raw_decode(text)
            except ValueError:
                return
            text = text[end:]
        else:
            value, _, text = text.partition(" ")
        yield name, str(value)


def lines(text: str, since: int = 0) -> list[Line]:
    """Return the lines of a log whose events arrived at `since` or later."""
    return [found for each in text.splitlines() if (found := line(each)) and found.wall >= since]


def facts(file: Path) -> list[Fact]:
    """Return the facts that a witness or probe has printed, without an incomplete last line."""
    return [json.loads(each) for each in file.read_text().splitlines(keepends=True) if each.endswith("\n")]


def first(facts: Iterable[Fact], wanted: Wanted) -> int | None:
    """Return when the first wanted fact happened, or None."""
    return next((int(fact["wall"]) for fact in facts if wanted(fact)), None)


def held(ip: str) -> Wanted:
    """Match the fact that the address was added to a device."""
    return lambda fact: fact["kind"] == "address" and fact["what"] == "new" and fact["address"] == ip


def dropped(ip: str) -> Wanted:
    """Match the fact that the address was removed from its device."""
    return lambda fact: fact["kind"] == "address" and fact["what"] == "deleted" and fact["address"] == ip


def announced(ip: str, mac: str) -> Wanted:
    """Match a gratuitous ARP for the address from the station `mac`."""
    return lambda fact: fact["kind"] == "arp" and fact["gratuitous"] and (fact["sender"], fact["mac"]) == (ip, mac)


def earliest(*stamps: int | None) -> int | None:
    """Return the earliest of several timestamps of the same event, or None."""
    return min((stamp for stamp in stamps if stamp is not None), default=None)
