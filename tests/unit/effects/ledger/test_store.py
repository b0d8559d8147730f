"""Tests the ledger on a real disk: written data stays complete and readable after process, disk and file faults."""

import asyncio
import errno
import random
import signal
import sqlite3
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from gate import examples, first_in_gate
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from support.ring_messages import ROWS, VERSIONS

from corolistener.core.model.config import ProofKind
from corolistener.core.model.rows import Known, Ledger, Panic, Placed, Proven, Rows, Version
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import Record
from corolistener.core.protocol.events import LedgerRecalled, Result
from corolistener.effects.ledger import reserve
from corolistener.effects.ledger.sqlite import NAME, LedgerFile
from corolistener.effects.ledger.store import Memory
from corolistener.effects.service import probes
from corolistener.errors import ConfigError, EffectError
from corolistener.ids import NodeId, Ticket, VmName
from unit.effects.conftest import in_mounts_of_its_own, libc, root

NOTHING = LedgerRecalled()
FULL = Rows(
    placed=tuple(
        Placed(Vm(VmName(f"vm{n:02}"), 1 << 20, storages=frozenset({"san", "nas"})), NodeId(n % 3 + 1), generation=n)
        for n in range(40)
    ),
    known=tuple(Known(NodeId(n), f"boot-{n}", 5130, 2000) for n in (1, 2, 3)),
    proven=(Proven(NodeId(3), "boot-3", ProofKind.OPERATOR, "root (uid 0) at node 1"),),
    panic=Panic("smoke", "", "2026-11-20T22:00:00+00:00"),
)


def record(version: Version, rows: Rows, *, whole: bool = False) -> Record:
    return Record(Ticket(1), version, rows, whole)


def at(index: int) -> Version:
    return Version(24, 1, index, "run")


def recalled(directory: Path) -> LedgerRecalled:
    """Return the ledger as a newly started process would read it, and check that no damage is found."""
    file = LedgerFile(directory)
    found = file.load_ledger()
    assert file.aside == []
    file.close()
    return found


def written(directory: Path, rows: Rows = FULL, index: int = 1) -> LedgerRecalled:
    """Write a file with these rows. Returns its content."""
    file = LedgerFile(directory)
    file.load_ledger()
    file.write_ledger(record(at(index), rows, whole=True))
    file.close()
    return LedgerRecalled(at(index), rows)


def test_nothing_is_remembered_at_first_and_everything_afterwards(tmp_path: Path) -> None:
    state = tmp_path / "var" / "state"
    assert recalled(state) == NOTHING
    assert written(state) == recalled(state) == LedgerRecalled(at(1), FULL)
    assert state.stat().st_mode & 0o777 == 0o700
    assert {path.name: path.stat().st_mode & 0o777 for path in state.iterdir()} == {NAME: 0o600, reserve.NAME: 0o600}


def test_a_change_replaces_rows_of_the_same_name_and_takes_out_what_is_forgotten(tmp_path: Path) -> None:
    file = LedgerFile(tmp_path)
    file.load_ledger()
    file.write_ledger(record(at(0), FULL))
    moved = Placed(FULL.placed[1].vm, NodeId(3), generation=99)
    file.write_ledger(record(at(1), Rows(placed=(moved,), forgotten=(VmName("vm00"),), voided=(NodeId(3),), calm=True)))
    file.close()
    found = recalled(tmp_path)
    assert found.version == at(1)
    assert found.rows.placed == (moved, *FULL.placed[2:])
    assert (found.rows.known, found.rows.proven, found.rows.panic) == (FULL.known, (), None)


CHANGES = st.lists(st.tuples(ROWS, st.booleans(), VERSIONS, st.booleans()), min_size=1, max_size=6)


@pytest.mark.long
@settings(max_examples=examples(60), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(CHANGES)
@example([(Rows(panic=Panic("a")), False, at(0), True), (Rows(panic=Panic("b"), calm=True), False, at(1), False)])
@example([(FULL, False, at(0), False), (Rows(), True, at(1), True)])
def test_what_was_written_is_what_the_core_has(changes: list[tuple[Rows, bool, Version, bool]]) -> None:
    """The file contains the result of `Ledger.apply_rows` for any changes, even if the process restarts between some."""
    with tempfile.TemporaryDirectory() as directory:
        ledger, file = Ledger(), LedgerFile(Path(directory))
        file.load_ledger()
        for rows, whole, version, ends in changes:
            ledger = Ledger() if whole else ledger
            ledger.apply_rows(rows)
            file.write_ledger(record(version, rows, whole=whole))
            if ends:
                file.close()
                file = LedgerFile(Path(directory))
            assert file.load_ledger() == LedgerRecalled(version, ledger.all_rows())
        file.close()


def test_a_change_is_refused_where_what_came_before_it_is_missing(tmp_path: Path) -> None:
    """The preceding version can be missing after a write that timed out but succeeded, or if an operator replaced the file."""
    file = LedgerFile(tmp_path)
    file.load_ledger()
    file.write_ledger(record(at(5), FULL))
    other = LedgerFile(tmp_path / "other")
    other.load_ledger()
    other.close()
    file.close()
    (tmp_path / "other" / NAME).replace(tmp_path / NAME)
    with pytest.raises(EffectError, match=r"has version 0\.0\.0, not 24\.1\.5: the whole ledger must be rewritten"):
        file.write_ledger(record(at(6), Rows(calm=True)))
    file.write_ledger(record(at(6), FULL, whole=True))
    file.close()
    assert recalled(tmp_path) == LedgerRecalled(at(6), FULL)


# -- a process that dies

WRITER = """
import os, sys
from pathlib import Path
from corolistener.effects.ledger.sqlite import LedgerFile
from unit.effects.ledger.test_store import generation, record, at

file = LedgerFile(Path(sys.argv[1]))
index = file.load_ledger().version.index
while True:
    index += 1
    file.write_ledger(record(at(index), generation(index), whole=index % 5 == 0))
    os.write(1, f"{index}\\n".encode())
"""


def generation(index: int) -> Rows:
    """Return rows whose values depend on the version, so that a leftover row from another version can be detected."""
    rows = tuple(Placed(each.vm, each.node, generation=index, frozen="x" * (index % 997)) for each in FULL.placed)
    return Rows(placed=rows, known=FULL.known, panic=Panic(str(index)))


@pytest.mark.long
@pytest.mark.parametrize("kills", first_in_gate((3, 12)))
def test_a_process_killed_in_the_middle_of_writing_leaves_one_version_whole(tmp_path: Path, kills: int) -> None:
    dice, least = random.Random(7), 0
    for _ in range(kills):
        argv = [sys.executable, "-c", WRITER, str(tmp_path)]
        with subprocess.Popen(argv, stdout=subprocess.PIPE, cwd=Path(__file__).parents[3], text=True) as writer:
            assert writer.stdout is not None
            for _ in range(dice.randint(1, 12)):
                least = int(writer.stdout.readline())
            try:  # kill the writer during its next one or two writes
                writer.wait(dice.random() * 0.01)
            except subprocess.TimeoutExpired:
                writer.send_signal(signal.SIGKILL)
            assert writer.wait() == -signal.SIGKILL
        found = recalled(tmp_path)
        assert found.version.index >= least, "what was acknowledged is there"
        assert found.rows == generation(found.version.index), "and nothing of another version"


def test_a_commit_is_synced_and_so_are_the_names(tmp_path: Path) -> None:
    """Checks the system calls: the file, the log, and the directory that contains them are synced."""
    trace = tmp_path / "trace"
    script = WRITER.replace("while True:", "for _ in range(3):")
    strace = ["strace", "--seccomp-bpf", "-f", "-y", "-o", str(trace), "-e", "trace=fsync,fdatasync,write"]
    argv = [*strace, sys.executable, "-c", script]
    try:
        subprocess.run(
            [*argv, str(tmp_path / "state")], cwd=Path(__file__).parents[3], check=True, capture_output=True, timeout=60
        )
    except FileNotFoundError:
        pytest.skip("no strace here")
    lines = [line for line in trace.read_text().splitlines() if "sync(" in line or "write(1<" in line]
    for directory in (tmp_path / "state", tmp_path):
        assert any("sync(" in line and f"{directory}>" in line for line in lines)
    for index in (1, 2, 3):
        said = next(place for place, line in enumerate(lines) if "write(1<" in line and f'"{index}\\n"' in line)
        assert f"{NAME}-wal>" in lines[said - 1], "the log is synced, then it is said"


# -- a disk that fails


def tiny_disk(path: Path, size: str) -> None:
    assert libc.mount(b"none", str(path).encode(), b"tmpfs", 0, f"size={size}".encode()) == 0


def fill(path: Path) -> None:
    """Write a file until the disk is full."""
    with path.open("wb", buffering=0) as file:
        while True:
            try:
                file.write(bytes(4096))
            except OSError as error:
                assert error.errno == errno.ENOSPC  # noqa: PT017 - it is not known in advance which write fails
                return


def remount(path: Path, *, writable: bool) -> None:
    subprocess.run(["mount", "-o", f"remount,{'rw' if writable else 'ro'}", str(path)], check=True)


@root
def test_a_full_disk_is_told_in_the_systems_words_and_leaves_what_was_there(tmp_path: Path) -> None:
    def story() -> None:
        tiny_disk(tmp_path, "256k")
        file = LedgerFile(tmp_path)
        file.load_ledger()
        file.write_ledger(record(at(1), FULL))
        fill(tmp_path / "fill")
        for _ in range(2):
            with pytest.raises(EffectError, match="database or disk is full"):
                file.write_ledger(record(at(2), generation(700), whole=True))
        assert recalled(tmp_path) == LedgerRecalled(at(1), FULL), "also a daemon that starts on a full disk"
        (tmp_path / "fill").unlink()
        file.write_ledger(record(at(3), generation(3), whole=True))
        file.close()
        assert recalled(tmp_path) == LedgerRecalled(at(3), generation(3))

    in_mounts_of_its_own(story)


@root
def test_the_ledger_lives_on_its_reserve_while_a_log_takes_every_free_block(tmp_path: Path) -> None:
    def story() -> None:
        tiny_disk(tmp_path, "16m")
        written(tmp_path)
        assert probes.why_state_disk_is_unusable(str(tmp_path)) == ""
        for process in range(3):
            file = LedgerFile(tmp_path)
            file.load_ledger()
            for index in range(100 * process + 2, 100 * process + 102):
                fill(tmp_path / f"log-{index}")
                file.write_ledger(record(at(index), generation(index)))
                assert probes.why_state_disk_is_unusable(str(tmp_path)) == f"{tmp_path}: No space left on device"
            file.close()
        assert recalled(tmp_path).version == at(301)
        assert reserve.SIZE // 2 <= (tmp_path / reserve.NAME).stat().st_size < reserve.SIZE
        (tmp_path / "log-2").unlink()
        written(tmp_path, index=302)
        assert (tmp_path / reserve.NAME).stat().st_size == reserve.SIZE

    in_mounts_of_its_own(story)


@root
def test_a_disk_full_from_the_start_remembers_nothing_and_is_used_once_there_is_room(tmp_path: Path) -> None:
    def story() -> None:
        tiny_disk(tmp_path, "64k")
        fill(tmp_path / "fill")
        file = LedgerFile(tmp_path)
        assert file.load_ledger() == NOTHING
        with pytest.raises(EffectError, match="full"):
            file.write_ledger(record(at(1), FULL))
        (tmp_path / "fill").unlink()
        file.write_ledger(record(at(2), Rows(panic=Panic("x")), whole=True))
        file.close()
        assert recalled(tmp_path) == LedgerRecalled(at(2), Rows(panic=Panic("x")))

    in_mounts_of_its_own(story)


@root
@pytest.mark.parametrize("log", [False, True], ids=["closed", "killed"])
def test_a_read_only_disk_is_read_and_each_write_says_so(tmp_path: Path, log: bool) -> None:
    def story() -> None:
        tiny_disk(tmp_path, "1m")
        state = tmp_path / "state"
        first = LedgerFile(state)
        first.load_ledger()
        first.write_ledger(record(at(1), FULL))
        if not log:
            first.close()
        assert (state / f"{NAME}-wal").exists() == log
        tree = tmp_path if not log else _copy(state, tmp_path / "killed")
        directory = state if not log else tree
        first.close()
        remount(tmp_path, writable=False)
        file = LedgerFile(directory)
        found = file.load_ledger()
        assert replace(found, doubt="") == LedgerRecalled(at(1), FULL)
        assert bool(found.doubt) == log, "a copy of the state directory is no witness"
        with pytest.raises(EffectError, match="cannot be written"):
            file.write_ledger(record(at(2), Rows(calm=True)))
        assert LedgerFile(tmp_path / "never-made").load_ledger() == NOTHING
        remount(tmp_path, writable=True)
        file.write_ledger(record(at(2), FULL, whole=True))
        file.close()
        assert recalled(directory) == LedgerRecalled(at(2), FULL)

    in_mounts_of_its_own(story)


def _copy(state: Path, to: Path) -> Path:
    """Copy the files as they would be if the process were killed now."""
    to.mkdir()
    for path in state.iterdir():
        (to / path.name).write_bytes(path.read_bytes())
    return to


# -- a damaged or replaced file


@pytest.mark.parametrize("data", [b"not a database at all" * 100, b"SQLite format 3\0" + bytes(4000), b"x", b""])
def test_a_damaged_file_is_put_aside_and_the_next_one_is_good(tmp_path: Path, data: bytes) -> None:
    for number in (1, 2):
        (tmp_path / NAME).write_bytes(data)
        file = LedgerFile(tmp_path)
        assert file.load_ledger() == NOTHING
        assert [path.name for path, why in file.aside if why] == [f"{NAME}.damaged-{number}"]
        file.close()
        assert (tmp_path / f"{NAME}.damaged-{number}").read_bytes() == data
        assert recalled(tmp_path) == NOTHING
    assert written(tmp_path) == recalled(tmp_path)


def test_no_flipped_bit_goes_unnoticed(tmp_path: Path) -> None:
    """A flipped bit must be harmless, cause the file to be set aside, or look like a newer schema version.

    The test always writes to the same file, because another file with this content would be detected as a copy.
    """
    good = written(tmp_path)
    data, dice = (tmp_path / NAME).read_bytes(), random.Random(11)
    seen, refusals = {"same": 0, "aside": 0}, list[str]()
    for _ in range(400):
        flipped = bytearray(data)
        flipped[dice.randrange(len(data))] ^= 1 << dice.randrange(8)
        (tmp_path / NAME).write_bytes(flipped)
        file = LedgerFile(tmp_path)
        try:
            found = file.load_ledger()
        except ConfigError as error:
            refusals.append(error.why)
            continue
        finally:
            file.close()
        assert found == (NOTHING if file.aside else good)
        seen["aside" if file.aside else "same"] += 1
        for path, _ in file.aside:
            path.replace(tmp_path / NAME)
    assert min(seen.values()) > 50
    assert all("a newer corolistener wrote it" in why for why in refusals)


def test_a_directory_or_a_link_in_its_place_is_put_aside(tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir()
    written(tmp_path / "elsewhere")
    (tmp_path / NAME).symlink_to(tmp_path / "elsewhere" / NAME)
    file = LedgerFile(tmp_path)
    assert file.load_ledger() == NOTHING
    file.close()
    (tmp_path / NAME).unlink()
    (tmp_path / NAME).mkdir()
    assert file.load_ledger() == NOTHING
    file.close()
    assert [path.name for path, _ in file.aside] == [f"{NAME}.damaged-1", f"{NAME}.damaged-2"]
    assert recalled(tmp_path / "elsewhere").rows == FULL


def test_another_programs_database_is_put_aside(tmp_path: Path) -> None:
    with sqlite3.connect(tmp_path / NAME) as db:
        db.execute("CREATE TABLE cookies (taste)")
    db.close()
    file = LedgerFile(tmp_path)
    assert file.load_ledger() == NOTHING
    assert file.aside[0][1].startswith("it belongs to another program")
    file.close()


def test_a_newer_schema_is_refused_and_left_alone(tmp_path: Path) -> None:
    written(tmp_path)
    with sqlite3.connect(tmp_path / NAME) as db:
        db.execute("PRAGMA user_version = 2")
    db.close()
    before = (tmp_path / NAME).read_bytes()
    file = LedgerFile(tmp_path)
    for error, call in (
        (ConfigError, file.load_ledger),
        (EffectError, lambda: file.write_ledger(record(at(9), FULL, whole=True))),
    ):
        with pytest.raises(error, match=r"a newer corolistener wrote it \(schema 2, this one knows 1\)"):
            call()
    assert (tmp_path / NAME).read_bytes() == before


@pytest.mark.parametrize("row", [("reservation", "1", "{}"), ("known", "1", '{"node":"one"}')])
def test_an_intact_row_that_cannot_be_read_is_refused_and_left_alone(tmp_path: Path, row: tuple[str, str, str]) -> None:
    """All replicas may have the row. If each put its file aside, the cluster would forget its VMs."""
    from corolistener.effects.ledger.sqlite import _row_checksum

    written(tmp_path)
    with sqlite3.connect(tmp_path / NAME) as db:
        db.execute("REPLACE INTO ledger VALUES (?, ?, ?, ?)", (*row, _row_checksum(*row)))
    db.close()
    before = (tmp_path / NAME).read_bytes()
    file = LedgerFile(tmp_path)
    for error, call in (
        (ConfigError, file.load_ledger),
        (EffectError, lambda: file.write_ledger(record(at(9), FULL, whole=True))),
    ):
        with pytest.raises(error, match=r"a newer corolistener wrote it \(.+\): upgrade corolistener$"):
            call()
    assert ((tmp_path / NAME).read_bytes(), file.aside) == (before, [])


def test_fields_of_a_newer_program_are_ignored_and_missing_ones_have_defaults(tmp_path: Path) -> None:
    from corolistener.effects.ledger.sqlite import _row_checksum

    written(tmp_path, Rows())
    row = ("known", "1", '{"node":1,"boot":"b","lease_ms":1,"grace_ms":2,"of_the_future":[]}')
    with sqlite3.connect(tmp_path / NAME) as db:
        db.execute("INSERT INTO ledger VALUES (?, ?, ?, ?)", (*row, _row_checksum(*row)))
    db.close()
    assert recalled(tmp_path).rows == Rows(known=(Known(NodeId(1), "b", 1, 2, 0),))


def test_who_else_has_the_file_keeps_a_second_process_out(tmp_path: Path) -> None:
    first = LedgerFile(tmp_path)
    first.load_ledger()
    first.write_ledger(record(at(1), FULL))
    script = "from pathlib import Path; import sys; from corolistener.effects.ledger.sqlite import LedgerFile\n"
    argv = [sys.executable, "-c", script + "LedgerFile(Path(sys.argv[1])).load_ledger()", str(tmp_path)]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "database is locked" in done.stderr.splitlines()[-1]
    first.close()
    assert recalled(tmp_path).rows == FULL


@pytest.mark.parametrize("lost", ["", "-wal"])
def test_a_file_taken_away_while_in_use_is_not_written_to_in_silence(tmp_path: Path, lost: str) -> None:
    file = LedgerFile(tmp_path)
    file.load_ledger()
    file.write_ledger(record(at(1), FULL))
    (tmp_path / f"{NAME}{lost}").unlink()
    with pytest.raises(EffectError, match=r"was moved or removed|the whole ledger must be rewritten|disk I/O|malformed"):
        file.write_ledger(record(at(2), Rows(calm=True)))
    file.write_ledger(record(at(3), FULL, whole=True))
    file.close()
    assert recalled(tmp_path) == LedgerRecalled(at(3), FULL)


# -- the asynchronous interface that the daemon uses


def test_the_port_tells_what_happened(tmp_path: Path) -> None:
    told: list[str] = []
    (tmp_path / NAME).write_bytes(b"rubbish" * 100)

    async def story() -> None:
        memory = Memory(str(tmp_path), str(tmp_path), lambda path, why: told.append(path.name))
        assert await memory.load_ledger() == NOTHING
        assert (await memory.perform(record(at(1), FULL))).result is Result.DONE
        (tmp_path / NAME).unlink()
        with pytest.raises(EffectError, match="moved or removed"):
            await memory.perform(record(at(2), Rows(calm=True)))
        writes = [memory.perform(record(at(index), generation(index), whole=True)) for index in range(3, 9)]
        assert {outcome.result for outcome in await asyncio.gather(*writes)} == {Result.DONE}
        await memory.close()

    asyncio.run(story())
    assert told == [f"{NAME}.damaged-1"]
    assert recalled(tmp_path) == LedgerRecalled(at(8), generation(8))


def test_a_ledger_of_another_cluster_is_kept_beside_when_it_is_replaced(tmp_path: Path) -> None:
    ours, other = replace(FULL, cluster="ours"), replace(FULL, cluster="other", owned=True, panic=None)
    before = written(tmp_path, other)
    file = LedgerFile(tmp_path)
    assert file.load_ledger() == before
    file.write_ledger(record(at(7), ours, whole=True))
    [(copy, why)] = file.aside
    assert (copy.name, why) == (f"{NAME}.other-cluster-1", "it belongs to another cluster")
    file.write_ledger(record(at(8), ours, whole=True))
    assert len(file.aside) == 1, "the same cluster's is replaced without more ado"
    file.close()
    assert recalled(tmp_path).rows == ours
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    copy.rename(elsewhere / NAME)
    assert LedgerFile(elsewhere).load_ledger().rows == before.rows
