"""The keeper's real process, with a real hook and real locks."""

import asyncio
import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
import venv
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import _cffi_backend
import pytest

from corolistener.core.model.hold.records import Permit, Voters
from corolistener.core.protocol.actions import StartService, TakeDatabase
from corolistener.core.protocol.events import Event, KeeperActed, KeeperSeen
from corolistener.daemon.node import keeper_renewal
from corolistener.effects.keeper import ending, files, hold_files, link, process
from corolistener.effects.service import processes
from corolistener.effects.service.held import NAME, Call, Claim
from corolistener.errors import EffectError
from corolistener.ids import Instant
from unit.daemon.test_let_go import claimed, held, lock, started

HOUR_MS = 3_600_000
PROGRAM = str(Path(sys.executable).with_name("corolistener"))


def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.02)


def keepers(here: Path) -> list[int]:
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if path.read_bytes().split(b"\0")[-4:-2] == [process.TOP.encode(), bytes(here)]:
                found.append(int(path.parent.name))
    return found


@pytest.fixture
def here(tmp_path: Path) -> Iterator[Path]:
    (run := tmp_path / "run").mkdir()
    yield run
    for pid in keepers(run):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    processes.kill_marked(str(run), 5)


@pytest.fixture
def events() -> list[Event]:
    return []


@pytest.fixture
def keeper(here: Path, events: list[Event]) -> Iterator[link.Keeper]:
    """Return the daemon's side. Like a daemon that hangs, this process keeps held.json locked."""
    claim, made = Claim(str(here)), link.Keeper(str(here), events.append)
    claim.write_and_lock(
        held(here, kills=(Call(("/bin/sh", "-c", f'read line; echo "$line $A" >{here}/../killed'), {"A": "a"}, "in\n"),))
    )
    assert made.open() is None
    until(lambda: files.is_keeper_alive(str(here), files.SPAWNED))
    yield made
    made.close()
    claim.close()


def watch(keeper: link.Keeper, condition: Callable[[], object]) -> None:
    async def both() -> None:
        watching = asyncio.create_task(keeper.supervise_forever())
        await asyncio.to_thread(until, condition)
        watching.cancel()

    asyncio.run(both())


def unit(here: Path, **environment: str) -> subprocess.Popen[str]:
    """Start the keeper as its systemd unit does."""
    (settings := here.with_name("settings.toml")).write_text(f'[paths]\nrun = "{here}"\n')
    words = [PROGRAM, "keeper", "--config", str(settings)]
    return subprocess.Popen(words, env=os.environ | environment, stderr=subprocess.PIPE, text=True)


def test_at_the_deadline_everything_goes_although_the_daemon_holds_its_lock(here, keeper, events) -> None:
    _, locks = started(here), [lock(here, "service"), lock(here, "relocated")]
    keeper.set_deadline(Instant(files.now_ms() + HOUR_MS))
    pulse = files.now_ms() + 2 * process.LOOK_MS
    until(lambda: (files.read_number(str(here), files.SPAWNED) or 0) > pulse)
    assert processes.find_marked(str(here))
    keeper.set_deadline(Instant(files.now_ms()))
    watch(keeper, lambda: KeeperActed() in events)
    assert not processes.find_marked(str(here))
    assert not any(each.exists() for each in locks)
    assert here.with_name("killed").read_text() == "in a\n"
    assert link.Keeper(str(here), events.append).open() == 0, "the next daemon has nothing left to stop"


def test_a_keeper_without_a_deadline_sleeps_until_it_gets_one(here) -> None:
    claimed(here, held(here))
    hours = "; main.__globals__['IDLE_MS'] = 10**7; main("
    words = [word.replace("; main(", hours) for word in process.keeper_command(str(here), os.getpid())]
    with open(files.try_lock(str(here), files.SPAWNED), "rb") as locked, subprocess.Popen(words, stdin=locked) as sleeper:
        try:
            until(lambda: "sigtimedwait" in Path(f"/proc/{sleeper.pid}/wchan").read_text())
            files.write_number(str(here), files.DEADLINE, deadline := files.now_ms())
            until(lambda: files.read_number(str(here), files.REPORT) == deadline)
        finally:
            sleeper.kill()


def test_the_deadline_holds_after_the_run_directory_is_gone(here, keeper) -> None:
    started(here)
    watching = process.Watch(str(here))
    files.write_number(str(here), files.DEADLINE, deadline := files.now_ms() + HOUR_MS)
    watching.enforce_deadline()
    for name in (files.DEADLINE, NAME):
        (here / name).unlink()
    watching.enforce_deadline()
    assert (watching.deadline, b'"kills"' in watching.held) == (deadline, True)
    assert watching.may_service_run()


def test_after_a_downgrade_the_keeper_leaves_the_service_alone(here, keeper, events) -> None:
    started(here)
    earlier = json.loads((here / NAME).read_bytes())
    del earlier["kills"]
    (here / NAME).write_text(json.dumps(earlier))
    keeper.set_deadline(deadline := Instant(files.now_ms()))
    until(lambda: files.read_number(str(here), files.REPORT) == deadline)
    assert processes.find_marked(str(here))


def exiting(code: int | None) -> Call:
    if code is None:
        return Call(("/nowhere",), {}, "")
    return Call(("/bin/sh", "-c", f"exit {code}"), {}, "")


@pytest.mark.parametrize(
    ("kills", "status", "serving"),
    [((0, 0), 0, False), ((2,), 3, False), ((2,), 0, True), ((0, 1), 3, True), ((0, None), 3, True), ((), 3, True)],
    ids=["killed", "older hook", "service survives", "database survives", "hook is gone", "not killable"],
)
def test_after_a_bad_update_the_deadline_is_kept_and_the_hooks_decide(here, kills, status: int, serving: bool) -> None:
    """The installation lacks `let-go`, and all that the hold needs."""
    top = here.with_name("broken")
    for folder in ("effects/keeper", "effects/service", "host"):
        shutil.copytree(Path(process.TOP, "corolistener", folder), top / "corolistener" / folder)
    claimed(here, held(here, kills=tuple(map(exiting, kills)), status=exiting(status)))
    started(here)
    files.write_number(str(here), files.DEADLINE, files.now_ms())
    files.write_number(str(here), files.KILLED, 1)  # at an earlier deadline
    assert process.Watch(str(here)).may_service_run()
    words = [str(top) if word == process.TOP else word for word in process.keeper_command(str(here))]
    with open(files.try_lock(str(here), files.SPAWNED), "rb") as locked:
        running = subprocess.Popen(words, stdin=locked, stderr=subprocess.PIPE)
    try:
        until(lambda: (files.read_number(str(here), files.REPORT) or 0) < 0)
        first_failed_by = files.now_ms()
        until(lambda: (files.read_number(str(here), files.REPORT) or 0) < -first_failed_by)
    finally:
        running.kill()
    assert b"cannot hold the VMs" in running.communicate(timeout=120)[1]
    assert not processes.find_marked(str(here))
    assert process.Watch(str(here)).may_service_run() == serving


def test_cffi_is_found_wherever_the_daemon_finds_it(tmp_path) -> None:
    """The virtual environment has no cffi of its own. A .pth file stands for the packages of the system."""
    venv.create(tmp_path, symlinks=True)
    (packages,) = tmp_path.glob("lib/python*/site-packages")
    words = [tmp_path / "bin/python3", *ending.PYTHON[1:], "-c", keeper_renewal.LOAD, process.TOP]
    assert b"_cffi_backend" in subprocess.run(words, capture_output=True, timeout=120, check=False).stderr
    (packages / "system.pth").write_text(os.path.dirname(_cffi_backend.__file__))
    subprocess.run(words, timeout=120, check=True)


def test_a_permit_that_cannot_be_written_is_reported_and_written_later(here, keeper) -> None:
    (here / hold_files.FOLDER).touch()
    os.kill(*keepers(here), signal.SIGSTOP)  # it would look for a corosync
    keeper.set_permit(permit := Permit(voters=Voters(), lease_ms=5000, beat_ms=500, granted=False))
    assert keeper.problem == f"keeper: cannot write {here}/hold/permit: Not a directory"
    (here / hold_files.FOLDER).unlink()
    watch(keeper, lambda: "permit" not in keeper.problem)
    assert hold_files.read_permit(str(here)) == permit
    too_many = Voters(without=(frozenset(range(hold_files.SLOT_BYTES)),))
    keeper.set_permit(replace(permit, voters=too_many))
    assert hold_files.read_permit(str(here)) is None, "the former voters must not stay in force"


def test_a_service_that_cannot_be_killed_is_stopped(here, keeper, events) -> None:
    (here / NAME).unlink()
    claimed(here, held(here, stop=f"touch {here}/../stopped", orderly_ms=120_000))
    keeper.set_deadline(Instant(files.now_ms()))
    watch(keeper, lambda: KeeperActed() in events)
    assert here.with_name("stopped").exists()


def test_a_keeper_that_dies_is_replaced_and_one_that_hangs_is_reported(here, keeper, events) -> None:
    [first] = keepers(here)
    os.kill(first, signal.SIGKILL)
    watch(keeper, lambda: set(keepers(here)) - {first} and files.is_keeper_alive(str(here), files.SPAWNED))
    [second] = keepers(here)
    os.kill(second, signal.SIGSTOP)
    watch(keeper, lambda: "hangs" in keeper.problem)
    os.kill(second, signal.SIGCONT)
    watch(keeper, lambda: events[-1] == KeeperSeen(""))


def test_a_deadline_that_cannot_be_written_is_reported_and_written_later(here, keeper, events) -> None:
    (here / files.DEADLINE).mkdir()
    keeper.set_deadline(deadline := Instant(files.now_ms() + HOUR_MS))
    assert events[-1] == KeeperSeen(f"keeper: cannot write {here}/deadline: Is a directory")
    for kind in (StartService, TakeDatabase):
        with pytest.raises(EffectError, match="cannot write"):
            asyncio.run(keeper.with_deadline_guard(lambda _: asyncio.sleep(0))(object.__new__(kind)))
    (here / files.DEADLINE).rmdir()
    watch(keeper, lambda: not keeper.problem)
    assert files.read_number(str(here), files.DEADLINE) == deadline


def test_systemds_keeper_replaces_the_daemons_and_is_small(here, keeper) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(address := str(here.with_name("notify")))
        systemd.settimeout(120)
        with unit(here, NOTIFY_SOCKET=address) as first:
            try:
                assert systemd.recv(100) == b"WATCHDOG=1"
                until(lambda: keepers(here) == [first.pid])
                resident_kib = int(Path(f"/proc/{first.pid}/status").read_text().partition("VmRSS:")[2].split()[0])
                assert resident_kib * 1024 <= 20_000_000
                assert f"a keeper already runs for {here}" in unit(here).communicate(timeout=120)[1]
            finally:
                first.kill()


@pytest.mark.parametrize("text", [b"", b"garbage", b"another-boot 5 5\n", files.BOOT + b" 5 6\n", files.BOOT + b" x x\n"])
def test_a_damaged_or_old_file_is_no_deadline_and_is_overwritten(here: Path, text: bytes) -> None:
    (here / files.DEADLINE).write_bytes(text + b" " * 200)
    assert files.read_number(str(here), files.DEADLINE) is None
    files.write_number(str(here), files.DEADLINE, 7)
    assert files.read_number(str(here), files.DEADLINE) == 7


@pytest.mark.parametrize(("given", "status", "said"), [(b"", 1, b"is for the keeper"), (None, 0, b"the daemon is back")])
def test_let_go_leaves_a_renewed_deadline_alone(here, keeper, given: bytes | None, status: int, said: bytes) -> None:
    started(here)
    keeper.set_deadline(Instant(files.now_ms() + HOUR_MS))
    text = (here / NAME).read_bytes() if given is None else given
    done = subprocess.run([PROGRAM, "let-go", "--overdue", "5"], input=text, capture_output=True, timeout=120, check=False)
    assert (done.returncode, said in done.stderr) == (status, True), done.stderr
    assert processes.find_marked(str(here))


def test_the_keeper_knows_the_name_of_the_daemons_file() -> None:
    assert files.HELD == NAME
