"""Calls during the long dump that frees a stuck QEMU (safety rule 54). lab/vms/test_plain_libvirt.py has the real QEMU."""

import asyncio
import threading
import time
from dataclasses import replace

import libvirt
import pytest

from corolistener.core.model.reports import Pause
from corolistener.core.protocol.actions import LatchVm
from corolistener.core.protocol.events import UNRESUMABLE, Result
from corolistener.effects.vm import inspection, jobs, operations, sending
from corolistener.effects.vm.domain_xml import Content
from corolistener.effects.vm.drivers import latch, leftovers
from corolistener.effects.vm.inflight import CallsInFlight
from corolistener.effects.vm.stop_causes import Ends

from .stand_ins import IN_MIGRATION, OFF, PAUSED, RESUME, RUNS, STOP, SUSPEND, TAINT, Libvirt, error_of, write_status

UNLATCH = replace(RESUME, unlatch=True)
NEVER_S = 10


class Stuck(Libvirt):
    """Its dump lasts until `finish` is set."""

    def __init__(self):
        super().__init__(IN_MIGRATION)
        self.stuck = True
        self.begun = threading.Event()
        self.finish = threading.Event()
        self.ended = threading.Event()
        self.logged = []
        self.call.driver.is_stuck = lambda _: self.stuck
        self.calls = CallsInFlight(bool, 1, self.call.driver, bool, lambda code, _: self.logged.append(code), lambda _: False)

    def coreDump(self, _):
        self.before("coreDump")
        self.stuck = False
        self.job = libvirt.VIR_DOMAIN_JOB_OPERATION_DUMP
        write_status("", f"{TAINT}<job type='none' async='dump'/>")
        self.begun.set()
        self.finish.wait(NEVER_S)
        self.job = None
        write_status("")
        self.ended.set()

    def abortJob(self):
        self.condition = OFF

    def perform(self, action):
        return asyncio.create_task(self.calls.perform(action, self.lines, None, None, None, None, Ends(time.monotonic)))


@pytest.fixture
def host(status_files, monkeypatch, tmp_path):
    monkeypatch.setattr(latch, "SCRATCH", str(tmp_path))
    monkeypatch.setattr(operations, "SETTLE_S", 0.001)
    monkeypatch.setattr(leftovers, "kill_at_once", lambda *_: False)
    host = Stuck()
    yield host
    host.finish.set()
    if host.begun.is_set():
        host.ended.wait()


@pytest.mark.parametrize("begins_it", [True, False])
@pytest.mark.parametrize(("action", "condition"), [(SUSPEND, IN_MIGRATION), (STOP, OFF)])
def test_a_suspend_or_a_stop_does_not_wait_for_the_dump(host, monkeypatch, begins_it, action, condition):
    """The resume in flight has begun the dump, or has found it."""

    async def story():
        if begins_it:
            monkeypatch.setattr(operations, "SETTLES", 10**6)
        else:
            await host.perform(UNLATCH)
        monkeypatch.setattr(operations, "DUMP_POLLS", 10**6)
        resume = host.perform(UNLATCH)
        await asyncio.to_thread(host.begun.wait)
        outcome = await host.perform(action)
        assert (outcome.result, host.ended.is_set()) == (Result.DONE, False)
        await asyncio.gather(resume, return_exceptions=True)

    asyncio.run(story())
    host.finish.set()
    host.ended.wait()
    assert host.condition == condition
    assert host.logged.count("vm-memory-dump") == 1


def test_only_a_new_resume_runs_the_guest_after_the_dump(host):
    host.finish.set()
    assert operations.resume_vm(host.call, UNLATCH).result is Result.SUPERSEDED
    host.ended.wait()
    assert host.condition == IN_MIGRATION
    operations.resume_vm(host.call, UNLATCH)
    assert host.condition == RUNS


def test_a_release_answers_during_the_dump_and_no_resume_queues_behind_it(host):
    host.condition = PAUSED
    assert sending.set_latch(host.call, LatchVm(0, "web", closed=False, vouched=True)).result is Result.DONE
    assert operations.resume_vm(host.call, RESUME).result is Result.SUPERSEDED
    assert (host.condition, host.ended.is_set()) == (PAUSED, False)


@pytest.mark.parametrize("condition", [IN_MIGRATION, PAUSED])
def test_the_dump_is_never_aborted_and_does_not_count_as_a_job_that_resumes(host, condition):
    host.condition = condition
    operations.start_dump_if_stuck(host.call, host)
    operations.abort_current_job(host.call, "web")
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=True)
    assert host.condition == condition
    assert inspection.find_pause_reason(host, *condition, Content(""), host.call.driver) is not Pause.BUSY
    assert "domjobabort" not in jobs.why_job_blocks_migration("web", jobs.current_job_name("web"))


@pytest.mark.parametrize("reason", ["DUMP", "UNKNOWN", "WATCHDOG"])
def test_a_dump_that_has_paused_the_guest_is_aborted(host, reason):
    operations.start_dump_if_stuck(host.call, host)
    host.condition = (libvirt.VIR_DOMAIN_PAUSED, getattr(libvirt, f"VIR_DOMAIN_PAUSED_{reason}"))
    assert inspection.find_pause_reason(host, *host.condition, Content(""), host.call.driver) is Pause.BUSY
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False)
    assert host.call.aborted == {"dump"}


def test_a_suspend_aborts_a_live_dump_instead_of_waiting_for_it(host):
    operations.start_dump_if_stuck(host.call, host)
    host.condition = RUNS
    host.abortJob = lambda: None
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False)
    assert host.call.aborted == {"dump"}


def test_a_refused_dump_counts_as_a_refused_resume(host):
    def refuse():
        raise error_of(libvirt.VIR_ERR_INTERNAL_ERROR)

    host.meanwhile["coreDump"] = refuse
    host.isAlive = lambda: True
    assert operations.resume_vm(host.call, UNLATCH).facts == (UNRESUMABLE,)


def test_a_dump_that_ends_between_the_reads_confirms_no_suspend(host):
    host.condition = (libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_UNKNOWN)
    jobs_read = []

    def end_dump(_):
        if not jobs_read:
            host.condition = RUNS
        jobs_read.append("")
        return ""

    host.call.driver.current_job_name = end_dump
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False)
    assert host.condition == PAUSED
