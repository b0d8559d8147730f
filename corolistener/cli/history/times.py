"""Parses the TIME of --since, --until and --at: ISO 8601, and the forms of systemd.time(7) that journalctl accepts.

Unlike in journalctl, a time without a zone is in UTC, because the event history is shown in UTC.
"""

import argparse
import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo

from corolistener.settings.words import parse_duration

EXAMPLES = "2026-01-31T17:30, 17:30, today (all in UTC), 1h30m or '2 hours ago'"
LENGTH_MOST = 100
SPAN = re.compile(r"([-+@]?) ?([0-9.].*?)( ago| left)?", re.IGNORECASE)
DAYS = {"yesterday": -1, "today": 0, "tomorrow": 1}
WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
CALENDAR = re.compile(
    rf"(?:(?P<weekday>{'|'.join(f'{day}|{day[:3]}' for day in WEEKDAYS)}),? )?"
    rf"(?P<day>{'|'.join(DAYS)}|\d+-\d+-\d+|[a-z]{{3}} \d+(?= ))?"
    r"(?:(?:^|(?<= )|[ T])(?P<hour>\d\d?):(?P<minute>\d\d?)(?::(?P<second>\d\d?(?:\.\d+)?))?)?"
    r"(?: ?(?P<zone>Z|[-+]\d\d(?::?\d\d)?)| (?P<name>[a-z][\w/+-]*))?",
    re.IGNORECASE,
)


def add_option(parser: argparse.ArgumentParser, name: str, words: str, parse: Callable[[str], datetime]) -> None:
    """Add an option that takes a TIME."""
    parser.add_argument(name, metavar="TIME", type=parse, help=words)
    parser._negative_number_matcher = re.compile(r"-\.?\d")  # otherwise argparse takes -1h for an option


def parse_time(text: str, now: datetime | None = None) -> datetime:
    """Return the time in UTC that `text` names. Raises ArgumentTypeError."""
    words = " ".join(text.split())
    now = now or datetime.now(UTC)
    for form in (_parse_iso, _parse_relative, _parse_calendar) if len(words) <= LENGTH_MOST else ():
        with suppress(ValueError, OverflowError, LookupError, OSError):
            return form(words, now).astimezone(UTC)
    raise argparse.ArgumentTypeError(f"expected a time such as {EXAMPLES}, found {text[:LENGTH_MOST]!r}")


def _parse_iso(text: str, now: datetime) -> datetime:
    found = datetime.fromisoformat(text)
    return found if found.tzinfo else found.replace(tzinfo=UTC)


def _parse_relative(text: str, now: datetime) -> datetime:
    if text.lower() == "now":
        return now
    found = SPAN.fullmatch(text)
    if not found or (found[1] and found[3]):
        raise ValueError
    direction = found[1] or (found[3] or "").lower()
    bare = "s" if direction else ""  # a number alone could also be a year or an hour
    span = timedelta(seconds=float(parse_duration(found[2], "s", bare)))
    if direction == "@":
        return datetime.fromtimestamp(0, UTC) + span
    return now + span if direction in ("+", " left") else now - span


def _parse_calendar(text: str, now: datetime) -> datetime:
    found = CALENDAR.fullmatch(text)
    if not found or not (found["day"] or found["hour"]):
        raise ValueError
    zone = _parse_zone(found["zone"] or found["name"] or "Z")
    day = _parse_day((found["day"] or "today").lower(), now.astimezone(zone).date())
    if not WEEKDAYS[day.weekday()].startswith((found["weekday"] or "").lower()) or float(found["second"] or 0) >= 61:
        raise ValueError
    minute = datetime(day.year, day.month, day.day, int(found["hour"] or 0), int(found["minute"] or 0), tzinfo=zone)
    return minute + timedelta(seconds=float(found["second"] or 0))


def _parse_day(text: str, today: date) -> date:
    if text in DAYS:
        return today + timedelta(DAYS[text])
    if " " in text:  # as in syslog and in the output of journalctl
        return datetime.strptime(f"{today.year} {text}", "%Y %b %d").date()
    return datetime.strptime(text, "%y-%m-%d" if text.index("-") == 2 else "%Y-%m-%d").date()


def _parse_zone(name: str) -> tzinfo:
    if name.upper() in ("Z", "UTC"):
        return UTC
    if name[0] in "+-":
        return datetime.fromisoformat(f"2000-01-01T00:00{name}").tzinfo or UTC
    if name in time.tzname:  # an abbreviation of this machine's zone, such as CEST
        return timezone(timedelta(seconds=-(time.timezone if name == time.tzname[0] else time.altzone)))
    from zoneinfo import ZoneInfo

    return ZoneInfo(name)
