"""The reason for a possible reset is on disk only while the node may be reset, and is logged once after the next boot."""

from pathlib import Path

import pytest

from corolistener.daemon.node.last_words import LastWords
from corolistener.daemon.process.log import Log
from corolistener.effects.store.record import Record

CUT, STARVES = "lease-ended reason=quorum-lost", "watchdog-starves timeout_ms=9"


def life(directory: Path, boot: str, *lines: str) -> list[dict[str, str]]:
    """Log these lines in one process. Return the fields of the `last-words` entries that the process logged."""
    log, records = Log(str(directory / "log")), list[Record]()
    words = LastWords(str(directory), boot, log)

    def keep(record: Record) -> None:
        records.append(record)
        words.on_log_record(record)

    log.keep = keep
    words.log_stored_reason()
    for code, *fields in map(str.split, lines):
        log.say(code, **dict(each.split("=") for each in fields))
    words.close(60)
    log.close()
    return [dict(each.fields) for each in records if each.code == "last-words"]


@pytest.mark.parametrize(
    ("lines", "told"),
    [
        ([CUT], [CUT]),
        ([STARVES, CUT], [STARVES]),
        ([CUT, STARVES, "stopped kept=False"], [STARVES]),
        ([CUT, "lease-gained"], []),
        ([CUT, "stopped kept=False"], []),
        (["lease-ended reason=leaving", "vm-failed vm=a"], []),
    ],
)
def test_only_a_danger_that_lasted_is_told(tmp_path: Path, lines: list[str], told: list[str]) -> None:
    assert life(tmp_path, "first", *lines) == life(tmp_path, "first") == []
    assert [each["why"] for each in life(tmp_path, "second")] == told
    assert life(tmp_path, "second") == []


def test_retries_do_not_displace_their_cause_and_a_damaged_file_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "last-words").write_text("[1]")
    assert life(tmp_path, "first", "hypervisor-away", STARVES, *["vm-failed vm=a"] * 20) == []
    assert life(tmp_path, "second")[0]["warnings"] == "hypervisor-away\nvm-failed vm=a"
