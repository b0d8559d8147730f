"""A suspend during a user's dump, whose end may resume the guest (safety rule 11)."""

import libvirt
import pytest

from corolistener.core.model.reports import Pause
from corolistener.effects.vm import inspection, operations
from corolistener.effects.vm.domain_xml import Content

from .stand_ins import PAUSED, RUNS, SUSPEND, Libvirt, write_status


@pytest.fixture
def host(status_files, monkeypatch):
    def abort():
        host.job = None
        write_status("")

    monkeypatch.setattr(operations, "SETTLE_S", 0.001)
    write_status("", "<job type='none' async='dump'/>")
    host = Libvirt(PAUSED, libvirt.VIR_DOMAIN_JOB_OPERATION_DUMP)
    host.meanwhile["abortJob"] = abort
    return host


def test_the_dump_of_a_paused_guest_is_not_aborted(host):
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False)
    assert (host.condition, host.call.aborted) == (PAUSED, set())
    assert inspection.find_pause_reason(host, *PAUSED, Content(""), host.call.driver) is not Pause.BUSY


@pytest.mark.parametrize("reason", ["DUMP", "UNKNOWN", "WATCHDOG"])
def test_a_dump_that_has_paused_the_guest_is_aborted(host, reason):
    host.condition = (libvirt.VIR_DOMAIN_PAUSED, getattr(libvirt, f"VIR_DOMAIN_PAUSED_{reason}"))
    host.abortJob = host.fail_job
    assert inspection.find_pause_reason(host, *host.condition, Content(""), host.call.driver) is Pause.BUSY
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False)
    assert host.call.aborted == {"dump"}


def test_a_suspend_aborts_a_live_dump_instead_of_waiting_for_it(host):
    host.condition = RUNS
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False)
    assert host.call.aborted == {"dump"}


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
