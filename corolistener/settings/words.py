"""Reads values as people type them: the word that clears a value, lists and durations. Options, settings and stories use it."""

import re
from collections.abc import Callable
from fractions import Fraction

NONE = "none"
DURATION_MOST = 100
DAY_S = 86_400
YEAR_S = Fraction("365.25") * DAY_S
SECONDS = {
    name: Fraction(seconds)
    for names, seconds in (
        ("us usec \u00b5s \u03bcs", Fraction("1e-6")),
        ("ms msec millisecond milliseconds", Fraction("1e-3")),
        ("s sec secs second seconds", 1),
        ("m min mins minute minutes", 60),
        ("h hr hrs hour hours", 3600),
        ("d day days", DAY_S),
        ("w week weeks", 7 * DAY_S),
        ("M month months", YEAR_S / 12),
        ("y year years", YEAR_S),
    )
    for name in names.split()
}
"""The units of systemd.time(7)."""
TERM = re.compile(r"([0-9]++(?:\.[0-9]++)?|\.[0-9]++) ?([^\W\d]*+) ?")


def means_no_value(text: str) -> bool:
    """Return whether the text asks for no value: `none`, or nothing."""
    return text.strip().lower() in (NONE, "")


def parse_list(text: str, is_item: Callable[[str], object] = bool) -> list[str]:
    """Return the items of a list; no item for `none`. Raises ValueError if `none` is one of several items.

    Commas separate items. Blanks do so only if `is_item` is true for each word, so that "/mnt/my disk" can stay one path.
    """
    items = []
    for part in filter(None, map(str.strip, text.split(","))):
        words = part.split()
        items += words if all(map(is_item, words)) else [part]
    if not any(map(means_no_value, items)):
        return items
    if len(items) > 1:
        raise ValueError(f"expected either a list or '{NONE}', found {text!r}")
    return []


def parse_duration(text: str, unit: str, bare: str | None = None) -> Fraction:
    """Return a duration such as 500ms, 1.5s or "1h 30min" as a number of `unit`. Raises ValueError.

    `bare` is the unit of a number that has no unit; by default `unit`. With "", such a number is refused.
    """
    bare = unit if bare is None else bare
    rest = " ".join(text.split())
    total = Fraction()
    terms = 0
    while len(rest) <= DURATION_MOST and (term := TERM.match(rest)):
        rest = rest[term.end() :]
        terms += 1
        name = term[2] if term[2] == "M" else term[2].lower()
        if not name and not rest and (terms == 1 or bare == "s"):  # "1 000" is not 1 s and 0 s
            name = bare
        if name not in SECONDS:
            break
        total += Fraction(term[1]) * SECONDS[name]
        if not rest:
            return total / SECONDS[unit]
    raise ValueError(f"expected a duration such as 300ms, 5s or 2min, found {text!r}")


def parse_milliseconds(text: str, bare: str = "") -> int:
    """Return a duration in whole milliseconds. Raises ValueError."""
    found = parse_duration(text, "ms", bare)
    if found.denominator != 1:
        raise ValueError(f"expected whole milliseconds, found {text!r}")
    return int(found)
