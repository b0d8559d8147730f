"""The permit and the report in the run directory."""

import binascii
from dataclasses import replace
from pathlib import Path

import pytest

from corolistener.core.model.hold.records import NO_REPORT, HoldReport, Permit, Sighting, Voters
from corolistener.core.model.quorum import Whole
from corolistener.effects.keeper import files, hold_files, resets
from unit.daemon.test_let_go import claimed, held

VOTERS = Voters((Whole(((1, 1), (2, 3)), 1),), (frozenset({2}),))
PERMIT = Permit(voters=VOTERS, lease_ms=5000, beat_ms=500, granted=True, leased_until=7, serves_until=9, watchdog_ms=8)
PERMIT_TEXT = (
    b'{"wholes":[{"votes":[[1,1],[2,3]],"device":1,"later":1}],"without":[[2]],"lease_ms":5000,"beat_ms":500,"granted":true,'
    b'"leased_until":7,"most_ms":null,"serves_until":9,"watchdog_ms":8,"later":1}'
)
REPORT = HoldReport(
    until=1,
    lease_ms=2,
    leased_until=3,
    serves_until=4,
    ring=5,
    heard_from=6,
    heard_upto=7,
    sightings=(Sighting(2, 8, 9),),
)
REPORT_TEXT = (
    b'{"until":1,"lease_ms":2,"leased_until":3,"serves_until":4,"ring":5,"heard_from":6,"heard_upto":7,"barred":true,'
    b'"sightings":[{"node":2,"after":8,"before":9,"later":1}],"drifts":[],"later":1}'
)


@pytest.fixture
def run(tmp_path: Path) -> str:
    hold_files.write_permit(str(tmp_path), PERMIT)
    hold_files.write_report(str(tmp_path), REPORT)
    return str(tmp_path)


def line(text: bytes, boot: bytes = files.BOOT) -> bytes:
    return b"%08x %s %s\n" % (binascii.crc32(text), boot, text)


def both(run: str) -> tuple[Permit | None, HoldReport]:
    return hold_files.read_permit(run), hold_files.read_report(run)


def test_the_keys_never_change_and_later_keys_are_ignored(run: str) -> None:
    assert both(run) == (PERMIT, REPORT)
    Path(run, "hold/permit").write_bytes(line(PERMIT_TEXT))
    Path(run, "hold/report").write_bytes(line(REPORT_TEXT))
    assert both(run) == (PERMIT, REPORT)


def test_the_report_of_a_keeper_that_is_too_old_is_not_used(run: str) -> None:
    assert not hold_files.is_report_unreadable(run)
    Path(run, "hold/report").write_bytes(line(REPORT_TEXT.replace(b'"drifts":[],', b"")))
    assert (hold_files.read_report(run), hold_files.is_report_unreadable(run)) == (HoldReport(), True)


def test_the_keys_of_the_last_feed_never_change(run: str) -> None:
    text = b'{"fed_at":1,"timeout_ms":2,"rounds":3,"state":"/state","starves":"no-lease","starves_at":4,"later":1}'
    Path(run, "hold/feeding").write_bytes(line(text))
    assert hold_files.read_feeding(run) == hold_files.Feeding(1, 2, 3, "/state", "no-lease", 4)


def test_the_keys_of_a_reset_never_change(run: str) -> None:
    reset = hold_files.Reset("2026-01-02T03:04:05Z", "no-daemon")
    Path(run, "hold/last-reset").write_bytes(line(b'{"at":"2026-01-02T03:04:05Z","why":"no-daemon","later":1}'))
    assert hold_files.read_last_reset(run) == reset
    Path(run, "reset").write_bytes(b'{"boot": "another-boot", "at": "2026-01-02T03:04:05Z", "why": "no-daemon", "later": 1}')
    assert resets.read_earlier_boot_note(run) == reset


@pytest.mark.parametrize("content", [b"", b"garbage", line(b"[]"), line(b"{}"), line(PERMIT_TEXT, b"another-boot")], ids=len)
def test_a_damaged_or_old_file_counts_as_missing_and_is_overwritten(run: str, content: bytes) -> None:
    Path(run, hold_files.PERMIT).write_bytes(content)
    Path(run, hold_files.REPORT).write_bytes(content)
    assert both(run) == (None, NO_REPORT)
    hold_files.write_permit(run, PERMIT)
    assert hold_files.read_permit(run) == PERMIT


def test_a_write_that_is_cut_anywhere_leaves_the_old_permit_or_the_new_one(run: str) -> None:
    path = Path(run, hold_files.PERMIT)
    old = path.read_bytes()
    newer = replace(PERMIT, voters=Voters(), leased_until=123456)
    hold_files.write_permit(run, newer)
    new = path.read_bytes()
    length = new.index(b"\n") + 1
    for cut in (*range(length + 1), *range(hold_files.SLOT_BYTES, hold_files.SLOT_BYTES + length)):
        path.write_bytes(new[:cut] + old[cut:])
        assert hold_files.read_permit(run) == (PERMIT if cut < length else newer)


def test_a_daemon_without_holds_voids_the_permit(run: str) -> None:
    claimed(Path(run), held(Path(run)))
    hold_files.remove_doubtful_permit(run)
    assert hold_files.read_permit(run) == PERMIT
    path = Path(run, files.HELD)
    path.write_bytes(path.read_bytes().replace(b',"permits":true', b""))
    assert hold_files.read_permit(run) is None
    hold_files.remove_doubtful_permit(run)
    path.unlink()
    assert hold_files.read_permit(run) is None


@pytest.mark.parametrize(("until", "kept"), [(1, None), (2**60, PERMIT)])
def test_after_an_unknown_daemon_has_left_a_lasting_hold_keeps_the_permit(run: str, until: int, kept) -> None:
    hold_files.write_report(run, replace(REPORT, until=until))
    hold_files.remove_doubtful_permit(run)
    assert hold_files.read_permit(run) == kept


def test_a_permit_that_only_confirms_outlives_its_daemon_while_a_keeper_beats(tmp_path):
    run = str(tmp_path)
    hold_files.write_permit(run, PERMIT)
    hold_files.write_report(run, HoldReport(lease_ms=3_600_000, heard_upto=files.now_ms()))
    hold_files.remove_doubtful_permit(run)
    assert hold_files.read_permit(run) == PERMIT
