"""A resume and a suspend on either side of a migration (safety rules 53 and 54)."""

import contextlib

import libvirt
import pytest

from corolistener.core.protocol.actions import MarkVm
from corolistener.core.protocol.events import INCOMING_DESTROYED, UNRESUMABLE, Result
from corolistener.effects.vm import operations
from corolistener.errors import EffectError

from .stand_ins import IN_MIGRATION, OFF, PAUSED, RECEIVES, RESUME, RUNS, SENDS, SUSPEND, Libvirt, error_of, write_status

pytestmark = pytest.mark.usefixtures("status_files")


def resume(host, action=RESUME):
    """Return the facts of the outcome. An error has none."""
    with contextlib.suppress(EffectError, libvirt.libvirtError):
        return operations.resume_vm(host.call, action).facts
    return ()


def test_a_source_that_its_migration_has_left_paused_is_resumed():
    host = Libvirt(IN_MIGRATION)
    resume(host)
    assert host.condition == RUNS


@pytest.mark.parametrize(
    ("why", "is_alive", "facts"),
    [
        ("Resetting the Virtual Machine is required", True, (UNRESUMABLE,)),
        ("Could not reopen qcow2 layer: Input/output error", True, ()),
        ("Could not update bitmap directory: No space left on device", True, ()),
        ('Failed to get "write" lock', True, ()),
        ("client socket is closed", False, ()),
    ],
)
def test_a_failed_resume_leads_to_a_boot_only_if_waiting_does_not_help(why, is_alive, facts):
    def fail():
        raise error_of(libvirt.VIR_ERR_INTERNAL_ERROR, why)

    host = Libvirt(PAUSED)
    host.meanwhile["resume"] = fail
    host.isAlive = lambda: is_alive
    assert resume(host) == facts


def test_a_resume_does_not_wait_behind_a_migration():
    write_status("user", "<job type='none' async='migration out'/>")
    host = Libvirt(PAUSED, SENDS)
    resume(host)
    assert host.condition == PAUSED


def test_half_an_instance_is_not_resumed():
    host = Libvirt(IN_MIGRATION, RECEIVES)
    with pytest.raises(EffectError, match="still arriving"):
        operations.resume_vm(host.call, RESUME)


def test_an_instance_that_would_run_at_its_arrival_is_destroyed():
    host = Libvirt(IN_MIGRATION, RECEIVES)
    facts = ()
    with contextlib.suppress(libvirt.libvirtError):
        facts = operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False).facts
    assert (host.condition, facts) == (OFF, (INCOMING_DESTROYED,))


@pytest.mark.parametrize("ends_by_itself", [False, True])
def test_a_source_in_its_last_pause_is_suspended_after_its_job(monkeypatch, ends_by_itself):
    monkeypatch.setattr(operations, "SETTLE_S", 0)
    host = Libvirt(IN_MIGRATION, SENDS)
    if ends_by_itself:
        host.meanwhile["jobInfo"] = host.fail_job
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=False)
    assert (host.condition, host.job) == (PAUSED, None)


def test_a_suspend_aborts_our_migration():
    host = Libvirt(RUNS, SENDS)
    operations.suspend_vm(host.call, SUSPEND, starting=False, migrating=True)
    assert (host.condition, host.job) == (PAUSED, None)


def test_no_label_waits_behind_a_job():
    write_status("booted", "<job type='none' async='migration out'/>")
    assert operations.update_label(Libvirt().call, MarkVm(0, "web", 4)).result is Result.SUPERSEDED
