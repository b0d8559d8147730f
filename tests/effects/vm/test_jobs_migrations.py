"""What the daemon learns about a user's migration from libvirt's status file (safety rules 53 and 55)."""

import contextlib

import libvirt
import pytest

from corolistener.core.model.reports import Pause
from corolistener.effects.vm import jobs
from corolistener.effects.vm.drivers.qemu import Standing
from corolistener.effects.vm.inspection import Rules, inspect_domain
from corolistener.effects.vm.reports.sights import has_new_disks_or_migration
from corolistener.effects.vm.settings import VmSettings
from corolistener.host.hypervisor import domain_log

from .stand_ins import IN_MIGRATION, TAINT, write_status
from .test_jobs import OURS

pytestmark = pytest.mark.usefixtures("status_files")
RULES = Rules(VmSettings(), 1, {})
XML = "<domain type='test'><name>web</name><memory>1024</memory><os><type>hvm</type></os></domain>"


def job(flags=libvirt.VIR_MIGRATE_LIVE, started=7, phase="begin3"):
    return f"<job type='none' async='migration out' phase='{phase}' flags='{flags:#x}' asyncStarted='{started}'/>"


@pytest.fixture
def log(monkeypatch):
    """The time and the words of the last line in the domain's log."""
    line = [b"", b""]
    monkeypatch.setattr(domain_log, "_find_last_line", lambda *_: line)
    return line


@pytest.fixture
def inspect(log):
    with contextlib.closing(libvirt.open("test:///default")) as connection:
        domain = connection.createXML(XML)
        yield lambda rules=RULES: inspect_domain(domain, rules, "web")
        domain.destroy()


@pytest.mark.parametrize(
    ("flag", "words"),
    [
        (libvirt.VIR_MIGRATE_POSTCOPY, "--postcopy"),
        (libvirt.VIR_MIGRATE_NON_SHARED_DISK, "--copy-storage-all"),
        (libvirt.VIR_MIGRATE_NON_SHARED_INC, "--copy-storage-inc"),
        (libvirt.VIR_MIGRATE_OFFLINE, "--offline"),
        (libvirt.VIR_MIGRATE_PAUSED, "--suspend"),
        (1 << 21, "newer than corolistener"),
    ],
)
def test_a_harmful_option_is_not_followed(flag, words):
    write_status("booted", job(libvirt.VIR_MIGRATE_LIVE | flag))
    assert words in jobs.outgoing_migration("web").why


@pytest.mark.parametrize(
    ("flag", "refused"), [(0, True), (libvirt.VIR_MIGRATE_TLS, False), (libvirt.VIR_MIGRATE_TUNNELLED, False)]
)
def test_only_an_encrypted_migration_is_followed(inspect, flag, refused):
    write_status("booted", job(libvirt.VIR_MIGRATE_LIVE | flag))
    assert ("--tls" in inspect(Rules(VmSettings(migrate_tls=True), 1, {})).observed.job.why) is refused
    assert "--tls" not in inspect().observed.job.why


def test_a_tunnel_is_judged_when_it_is_connected():
    write_status("booted", job(libvirt.VIR_MIGRATE_TUNNELLED).replace(" phase='begin3'", ""))
    assert jobs.outgoing_migration("web", must_encrypt=True) is None


def test_nor_are_options_that_libvirt_does_not_show():
    write_status("booted", "<job type='none' async='migration out' phase='begin3'/>")
    assert "too old" in jobs.outgoing_migration("web").why


def test_a_further_harmful_option_makes_a_job_a_users():
    write_status("booted", job(OURS | libvirt.VIR_MIGRATE_POSTCOPY))
    assert not jobs.outgoing_migration("web").paused


def test_a_retry_with_the_same_options_is_another_job(inspect):
    write_status("booted", job(started=7))
    sights = {"web": inspect()}
    assert not has_new_disks_or_migration(sights, RULES.driver, "web")
    write_status("booted", job(started=8))
    assert has_new_disks_or_migration(sights, RULES.driver, "web")


@pytest.mark.parametrize("phase", ["perform3", "confirm3"])
def test_the_start_of_a_transfer_is_noticed_without_an_event(inspect, phase):
    write_status("booted", job())
    sights = {"web": inspect()}
    assert not sights["web"].observed.transfers
    write_status("booted", job(phase=phase))
    assert has_new_disks_or_migration(sights, RULES.driver, "web")
    assert inspect().observed.transfers


def test_a_new_daemon_finds_the_latch_and_the_last_page(inspect, log):
    log[1] = b"initiating migration"
    write_status("migration", TAINT)
    observed = inspect().observed
    assert observed.latched
    assert observed.transfers


@pytest.mark.parametrize(
    ("kept", "running_job", "pause"),
    [(True, "", Pause.NODE), (False, "", Pause.OTHER), (True, job(phase="perform3"), Pause.OTHER)],
    ids=["kept", "sent", "still-sending"],
)
def test_a_pause_is_the_latchs_own_only_if_no_memory_has_left_or_can_leave(inspect, monkeypatch, kept, running_job, pause):
    monkeypatch.setattr(RULES.driver, "read_full_state", lambda _: Standing(True, *IN_MIGRATION, 1))
    monkeypatch.setattr(RULES.driver, "read_state_and_reason", lambda _: IN_MIGRATION)
    monkeypatch.setattr(RULES.driver, "has_kept_memory", lambda _: kept)
    write_status("migration", TAINT + running_job)
    assert inspect().observed.pause is pause
