"""Tests killing the service when its hooks hang, or have left processes running in other sessions."""

import asyncio
import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import KillService, StartService, StopService, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.service import processes
from corolistener.effects.service.service import Service
from corolistener.ids import Instant, NodeId, Ticket

START = StartService(Ticket(1), Until(RingId(9, NodeId(2)), Instant(1 << 40)), (), Reason.ELECTED)
STOP = StopService(Ticket(2), Reason.QUORUM_LOST)
KILL = KillService(Ticket(3), Reason.QUORUM_LOST)
DAEMON = (
    'setsid bash -c "trap : TERM HUP; echo \\$\\$ >$HERE/pid; while :; do sleep 0.05; done" >/dev/null 2>&1 </dev/null & disown'
)


@dataclass(frozen=True)
class Programs:
    hook: str
    unit: str | None = None
    moved: str | None = None


def effect(tmp_path: Path, script: str) -> Service:
    path = tmp_path / "hook"
    path.write_text(f"#!/bin/bash\nexport HERE={tmp_path}\n{script}\n")
    path.chmod(0o755)
    return Service(Programs(str(path)), "/etc/corosync/corosync.conf", str(tmp_path))


def pid_of(tmp_path: Path, name: str = "pid") -> int:
    file = tmp_path / name
    for _ in range(500):
        if file.exists() and (text := file.read_text().strip()):
            return int(text)
        time.sleep(0.02)
    raise AssertionError("the service did not come up")


def runs(pid: int) -> bool:
    try:
        return b") Z " not in Path(f"/proc/{pid}/stat").read_bytes()
    except FileNotFoundError:
        return False


async def _start_and_kill(service: Service, tmp_path: Path) -> Outcome:
    try:
        assert (await service.perform(START)).result is Result.DONE
        pid = await asyncio.to_thread(pid_of, tmp_path)
        assert runs(pid)
        outcome = await service.perform(KILL)
        assert not runs(pid)
        return outcome
    finally:
        await service.close()


@pytest.mark.parametrize("knows", ["kill) exit 0;;", ""], ids=["the hook knows kill", "the hook does not"])
def test_a_process_in_a_session_of_its_own_that_ignores_signals_is_killed(tmp_path: Path, knows: str) -> None:
    script = f"case $1 in start) {DAEMON};; status) exit 3;; {knows} *) exit 2;; esac"
    assert asyncio.run(_start_and_kill(effect(tmp_path, script), tmp_path)).result is Result.DONE


def test_a_stop_that_hangs_does_not_delay_the_kill_and_is_killed_itself(tmp_path: Path) -> None:
    stops = "trap : TERM; echo $$ >$HERE/stopping; while :; do sleep 0.05; done"
    service = effect(tmp_path, f"case $1 in start) {DAEMON};; stop) {stops};; kill) exit 0;; *) exit 3;; esac")

    async def story() -> None:
        assert (await service.perform(START)).result is Result.DONE
        pid = await asyncio.to_thread(pid_of, tmp_path)
        stopping = asyncio.create_task(service.perform(STOP))
        await asyncio.to_thread(pid_of, tmp_path, "stopping")
        stopping.cancel()  # the lane cancels a running stop in this way when a kill is submitted
        assert (await service.perform(KILL)).result is Result.DONE
        assert not runs(pid)
        await asyncio.wait([stopping])
        await service.close()

    asyncio.run(story())
    assert not processes.find_marked(str(tmp_path))


def test_a_service_that_only_the_hook_knows_and_that_runs_on_is_no_success(tmp_path: Path) -> None:
    service = effect(tmp_path, "case $1 in status) exit 0;; *) echo no such verb >&2; exit 2;; esac")

    async def story() -> Outcome:
        try:
            return await service.perform(KILL)
        finally:
            await service.close()

    outcome = asyncio.run(story())
    assert outcome.result is Result.FAILED
    assert "no such verb" in outcome.why


def test_a_kill_that_hangs_is_no_success_while_the_status_says_that_it_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("corolistener.effects.service.service.KILL_S", 3.0)  # also the limit of the status
    service = effect(tmp_path, "case $1 in status) exit 0;; *) sleep 60;; esac")

    async def story() -> Outcome:
        try:
            return await service.perform(KILL)
        finally:
            await service.close()

    assert asyncio.run(story()).result is Result.FAILED


def test_what_another_daemon_on_this_machine_started_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    mine, others = effect(tmp_path, "exit 3"), effect(tmp_path / "other", f"case $1 in start) {DAEMON};; *) exit 3;; esac")

    async def story() -> int:
        assert (await others.perform(START)).result is Result.DONE
        pid = await asyncio.to_thread(pid_of, tmp_path / "other")
        await mine.perform(KILL)
        for each in (mine, others):
            await each.close()
        return pid

    pid = asyncio.run(story())
    assert runs(pid)
    assert processes.kill_marked(str(tmp_path / "other"), 5) == ()
    assert not runs(pid)


def test_this_process_is_not_among_what_belongs_to_the_service(monkeypatch: pytest.MonkeyPatch) -> None:
    assert os.getpid() not in processes.find_marked("anything")


def test_the_status_after_a_kill_does_not_wait_for_the_hook_of_the_database(tmp_path: Path) -> None:
    service, database = effect(tmp_path, "case $1 in stop) exit 0;; status) exit 3;; *) exit 2;; esac"), tmp_path / "database"
    database.write_text(f"#!/bin/sh\n[ $1 = kill ] && exit 0\necho $$ >{tmp_path}/pid\nexec sleep 60\n")
    database.chmod(0o755)
    service.configure(Programs(str(tmp_path / "hook")), {"database_hook": str(database)})

    async def story() -> Outcome:
        stopping = asyncio.create_task(service.perform(STOP))
        await asyncio.to_thread(pid_of, tmp_path)
        try:
            return await service.perform(KILL)
        finally:
            stopping.cancel()
            await asyncio.wait([stopping])
            await service.close()

    assert asyncio.run(story()).result is Result.DONE


def test_a_process_that_reuses_the_pid_is_not_killed(tmp_path):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={processes.MARK: str(tmp_path)}) as cat:
        os.write(cat.stdin.fileno(), b"x")
        assert cat.stdout.read(1) == b"x"
        started = processes.find_marked(str(tmp_path))[cat.pid]
        processes._kill_unless_pid_reused(cat.pid, started - 1)  # the search had found an earlier owner of this pid
    assert cat.returncode == 0
