"""What a migration asks of libvirt, and what it concludes from libvirt's answers (safety rules 39, 54 and 55)."""

import contextlib
from dataclasses import replace
from pathlib import Path

import libvirt
import pytest

from corolistener.core.protocol.actions import SteerMigration
from corolistener.core.protocol.events import MIGRATED_BEFORE, TPM_KEPT
from corolistener.effects.vm import domain_xml, jobs, operations, sending
from corolistener.effects.vm.settings import Target
from corolistener.errors import EffectError

from .stand_ins import MIGRATE, OFF, PAUSED, SENDS, Libvirt, error_of

pytestmark = pytest.mark.usefixtures("status_files")
TARGET = Target("", "", unsafe=False)
TPM = "<tpm><backend type='emulator' version='2.0'/></tpm>"


def migrate(host, action=MIGRATE):
    """Return the facts of the outcome. An error has none."""
    with contextlib.suppress(EffectError, libvirt.libvirtError):
        return sending.migrate_vm(host.call, action, TARGET).facts
    return ()


def fail(code):
    def call():
        raise error_of(code)

    return call


@pytest.mark.parametrize("paused", [True, False])
def test_the_guest_arrives_paused_if_the_core_says_so(paused):
    host = Libvirt()
    migrate(host, replace(MIGRATE, paused=paused))
    [(_, flags)] = host.sent
    assert bool(flags & libvirt.VIR_MIGRATE_PAUSED) is paused


def test_libvirt_keeps_its_own_checks_of_the_disks():
    host = Libvirt()
    migrate(host)
    [(_, flags)] = host.sent
    assert flags & libvirt.VIR_MIGRATE_ABORT_ON_ERROR
    assert not flags & libvirt.VIR_MIGRATE_UNSAFE


def test_the_paused_guest_waits_for_no_spice_viewer():
    host = Libvirt()
    migrate(host)
    [(parameters, _)] = host.sent
    assert parameters[libvirt.VIR_MIGRATE_PARAM_GRAPHICS_URI].startswith("vnc:")


def test_the_target_gets_the_generation_and_the_definition():
    host = Libvirt()
    operations.write_label(host, 4)
    migrate(host)
    [(parameters, _)] = host.sent
    assert domain_xml.parse_content(parameters[libvirt.VIR_MIGRATE_PARAM_DEST_XML]).generation == 4
    assert libvirt.VIR_MIGRATE_PARAM_PERSIST_XML in parameters


def test_the_pause_of_a_suspend_is_not_labelled_as_its_users():
    host = Libvirt(PAUSED)
    host.meanwhile["XMLDesc"] = host.call.given_up.set
    migrate(host, replace(MIGRATE, keeps_pause=True))
    assert not host.label


def test_a_failed_migration_is_not_repeated():
    host = Libvirt()
    host.meanwhile["migrateToURI3"] = fail(libvirt.VIR_ERR_OPERATION_FAILED)
    migrate(host)
    assert len(host.sent) == 1


@pytest.mark.parametrize("migrated", [True, False])
@pytest.mark.parametrize("waits_for_the_job", [True, False])
def test_an_instance_that_another_migration_has_taken_has_not_crashed(monkeypatch, waits_for_the_job, migrated):
    monkeypatch.setattr(sending.domain_log, "has_migrated", lambda _: migrated)
    host = Libvirt()
    if waits_for_the_job:
        host.meanwhile["setMetadata"] = fail(libvirt.VIR_ERR_OPERATION_INVALID)
    else:
        host.condition = OFF
    assert (MIGRATED_BEFORE in migrate(host)) is migrated


@pytest.mark.skipif(not operations.KEEP_TPM, reason="needs libvirt 8.9")
@pytest.mark.parametrize(
    ("version", "persistent", "kept"), [(8_009_000, True, True), (8_008_000, True, False), (8_009_000, False, False)]
)
def test_no_tpm_state_that_libvirt_deletes_is_reported_as_kept(version, persistent, kept):
    host = Libvirt(devices=TPM)
    host.version = version
    host.persistent = persistent
    assert (TPM_KEPT in migrate(host)) is kept
    assert host.sent


@pytest.mark.parametrize(("job", "left"), [(SENDS, None), (libvirt.VIR_DOMAIN_JOB_OPERATION_BACKUP,) * 2])
def test_an_abort_ends_only_a_migration(job, left):
    host = Libvirt(job=job)
    sending.steer_migration(host.call, SteerMigration(0, "web", "", True, 0))
    assert host.job == left


def test_a_migration_that_was_given_up_sends_nothing():
    host = Libvirt()
    operations.write_label(host, 1)
    host.meanwhile["setMetadata"] = host.call.given_up.set
    migrate(host)
    assert not host.sent


def test_a_target_with_0_8_0_is_told_to_wait():
    host = Libvirt()
    operations.write_label(host, 1)
    migrate(host)
    [(parameters, _)] = host.sent
    assert 'unlatched="yes"' in parameters[libvirt.VIR_MIGRATE_PARAM_DEST_XML]


def test_a_success_that_leaves_the_instance_here_is_a_failure():
    host = Libvirt()
    Path(jobs.STATUS, "web.pid").touch()
    operations.write_label(host, 1)
    with pytest.raises(EffectError, match="has kept the VM here"):
        sending.migrate_vm(host.call, MIGRATE, TARGET)
