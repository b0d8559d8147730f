"""What the daemon learns about a user's migration from libvirt's status file (safety rules 53 and 55)."""

import contextlib

import libvirt
import pytest

from corolistener.effects.vm import jobs
from corolistener.effects.vm.inspection import Rules, inspect_domain
from corolistener.effects.vm.reports import hand_over
from corolistener.effects.vm.reports.hand_over import wait_for_hand_over
from corolistener.effects.vm.reports.observations import has_new_disks_or_migration
from corolistener.effects.vm.settings import VmSettings
from corolistener.effects.vm.storages import is_known_to_lock
from corolistener.host import storage_probe
from corolistener.host.hypervisor import domain_log

from .stand_ins import write_status
from .test_jobs import OURS

pytestmark = pytest.mark.usefixtures("status_files")
RULES = Rules(VmSettings(), 1, {})
XML = "<domain type='test'><name>web</name><memory>1024</memory><os><type>hvm</type></os></domain>"
DISK = "<devices><disk><source file='/web.img'/><target dev='vda'/></disk></devices></domain>"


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
        domain = connection.createXML(XML.replace("</domain>", DISK))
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


@pytest.mark.parametrize(("flags", "words"), [(libvirt.VIR_MIGRATE_POSTCOPY, "--postcopy"), (OURS, "--suspend")])
def test_a_job_is_judged_when_libvirt_has_written_its_options(inspect, flags, words):
    write_status("booted", job(0).replace(" phase='begin3'", ""))
    sights = {"web": inspect()}
    assert sights["web"].observed.migrating
    assert sights["web"].observed.job is None
    write_status("booted", job(flags))
    assert has_new_disks_or_migration(sights, RULES.driver, "web")
    assert words in inspect().observed.job.why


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


@pytest.mark.parametrize("reason", ["migration", "api error"])
def test_a_new_daemon_finds_the_last_page(inspect, log, reason):
    log[1] = b"initiating migration"
    write_status(reason)
    observed = inspect().observed
    assert observed.sent
    assert observed.transfers


def test_the_last_page_causes_a_read(inspect):
    write_status("migration", job(phase="perform3"))
    sights = {"web": inspect()}
    write_status("migration", job(phase="perform3_done"))
    assert has_new_disks_or_migration(sights, RULES.driver, "web")


@pytest.mark.parametrize(
    ("last_line", "handed_over"), [(b"shutting down, reason=migrated", True), (b"initiating migration", False)]
)
def test_the_confirmation_counts_only_when_libvirt_ends_the_instance(log, monkeypatch, last_line, handed_over):
    """libvirt resumes the guest in this phase if it cannot parse the target's cookie."""
    log[1] = last_line
    write_status("migration", job(jobs.OWN, phase="confirm3"))
    monkeypatch.setattr(hand_over.time, "sleep", lambda _: write_status("migration canceled", state="running"))
    assert wait_for_hand_over("web") is handed_over


@pytest.mark.parametrize(
    ("disks", "refused"),
    [
        (["<source file='/a'/>"], False),
        (["<source file='/a'/>", "<source dev='/dev/sr0'/><readonly/>"], False),
        (["<source file='/a'/>", "<source dev='/dev/vg/b'/>"], True),
        (["<source file='/a'/>", "<source protocol='iscsi' name='b/1'/>"], True),
        (["<source protocol='rbd' name='pool/a'/>"], True),
        (["<source file='/a'/><shareable/>"], True),
        (["<source file='/a.iso'/><readonly/>"], True),
    ],
)
def test_a_users_migration_needs_locks_on_all_its_images(inspect, monkeypatch, disks, refused):
    devices = "".join(f"<disk>{disk}<target dev='vda'/></disk>" for disk in disks)
    text = XML.replace("</domain>", f"<devices>{devices}</devices></domain>")
    monkeypatch.setattr(libvirt.virDomain, "XMLDesc", lambda *_: text)
    write_status("booted", job(libvirt.VIR_MIGRATE_LIVE | libvirt.VIR_MIGRATE_TLS))
    assert ("not known to lock" in inspect().observed.job.why) is refused


@pytest.mark.parametrize(
    ("kind", "options", "known"),
    [("nfs4", "rw", True), ("nfs", "rw,nolock", False), ("nfs", "local_lock=all", False), ("fuse.sshfs", "rw", False)],
)
def test_a_doubtful_file_system_does_not_count_as_locking(tmp_path, monkeypatch, kind, options, known):
    (tmp_path / "mounts").write_text(f"1 0 0:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / /srv rw - {kind} nas:/ {options}\n")
    monkeypatch.setattr(storage_probe, "MOUNTS", str(tmp_path / "mounts"))
    assert is_known_to_lock("/srv/web.qcow2") is known
