"""The TIME of --since, --until and --at."""

from argparse import ArgumentTypeError
from datetime import UTC, datetime

import pytest

from corolistener.cli.common.parser import Parser
from corolistener.cli.history import events, why
from corolistener.cli.history.times import parse_time

NOW = datetime(2026, 1, 31, 23, 15, 22, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("2026-01-30T17:30", "2026-01-30 17:30"),
        ("2026-01-30 18:30+01:00", "2026-01-30 17:30"),
        ("20260130", "2026-01-30"),
        ("90s", "2026-01-31 23:13:52"),
        ("10m", "2026-01-31 23:05:22"),
        ("7d", "2026-01-24 23:15:22"),
        ("now", "2026-01-31 23:15:22"),
        ("today", "2026-01-31"),
        (" Yesterday ", "2026-01-30"),
        ("tomorrow UTC", "2026-02-01"),
        ("yesterday 17:30", "2026-01-30 17:30"),
        ("today Asia/Tokyo", "2026-01-31 15:00"),
        ("17:30", "2026-01-31 17:30"),
        ("7:30:05.25", "2026-01-31 07:30:05.25"),
        ("17:30Z", "2026-01-31 17:30"),
        ("17:30 -05:00", "2026-01-31 22:30"),
        ("2026-01-30 17:30 UTC", "2026-01-30 17:30"),
        ("2026-01-30T18:30 Europe/Berlin", "2026-01-30 17:30"),
        ("Fri 2026-01-30 17:30:00", "2026-01-30 17:30"),
        ("friday 26-1-30", "2026-01-30"),
        ("Jan 30 17:30:00", "2026-01-30 17:30"),
        ("2 hours ago", "2026-01-31 21:15:22"),
        ("1h30m", "2026-01-31 21:45:22"),
        ("-1h 30min", "2026-01-31 21:45:22"),
        ("1.5 Hours Ago", "2026-01-31 21:45:22"),
        ("5 ago", "2026-01-31 23:15:17"),
        ("1M ago", "2026-01-01 12:45:22"),
        ("2weeks", "2026-01-17 23:15:22"),
        ("+5min", "2026-01-31 23:20:22"),
        ("500ms left", "2026-01-31 23:15:22.5"),
        ("@1700000000", "2023-11-14 22:13:20"),
    ],
)
def test_what_a_time_means(text: str, meant: str) -> None:
    assert parse_time(text, NOW) == datetime.fromisoformat(meant).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "5",
        "ago",
        "UTC",
        "Fri",
        "25:00",
        "01/02/2026",
        "Mon 2026-01-30",
        "+1h ago",
        "2 moons",
        "17:30 Mars/Base",
        "9" * 400 + "y",
    ],
    ids=lambda text: text[:20],
)
def test_what_is_no_time(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match="expected a time such as"):
        parse_time(text, NOW)


def test_a_time_may_begin_with_a_dash() -> None:
    for verb, words in ((events, ["--since", "-1h"]), (why, ["master", "--at", "-1h"])):
        verb.add_arguments(parser := Parser("test"))
        assert getattr(parser.parse_all(words), words[-2][2:]) < datetime.now(UTC)
