"""The latch when QEMU refuses, or calls overlap (safety rule 54). QEMU is a stand-in here; test_latch.py has the real one."""

import asyncio
import contextlib
import itertools
import json
import os
import threading
from dataclasses import replace
from types import SimpleNamespace

import libvirt
import libvirt_qemu
import pytest

from corolistener.core.model.reports import OutgoingJob
from corolistener.core.protocol.actions import LatchVm, MigrateVm, ResumeVm
from corolistener.core.protocol.events import LATCHED, UNRESUMABLE
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm import domain_xml, operations, sending, settings
from corolistener.effects.vm.connections import Lines
from corolistener.effects.vm.drivers import latch
from corolistener.effects.vm.drivers.qemu import Qemu
from corolistener.effects.vm.inflight import CallsInFlight
from corolistener.effects.vm.meanings import Job
from corolistener.errors import EffectError
from corolistener.host import storage_probe
from effects.vm.stages import UNTIL
from effects.vm.stand_ins import error_of

CLOSE = LatchVm(0, "web", closed=True)
RELEASE = LatchVm(0, "web", closed=False)
RESUME = ResumeVm(0, "web", UNTIL, Reason.PLACED, unlatch=True)
MIGRATE = MigrateVm(0, "web", 2, "192.0.2.2", UNTIL, Reason.ORDERED)


class Guest:
    """Stands for the driver and the domain. `refused`: the command that QEMU refuses."""

    kind = settings.QEMU
    set_latch = Qemu.set_latch
    has_kept_memory = Qemu.has_kept_memory
    has_stopped_for_last_page = Qemu.has_stopped_for_last_page
    is_stuck = Qemu.is_stuck

    def __init__(self):
        self.nodes = set()
        self.disks = []
        self.refused = ""
        self.status = "running"
        self.migration = {}
        self.edges = []
        self.last_job = {}
        self.dumps = []
        self.on_command = lambda request: None
        self.condition = (libvirt.VIR_DOMAIN_RUNNING, 1)
        self.current_job_name = lambda _: ""
        connection = SimpleNamespace(lookupByName=lambda _: self)
        lines = Lines("", print)
        lines.borrow_connection = lambda: contextlib.nullcontext(connection)
        self.call = operations.Call(lines, None, self)

    def name(self):
        return "web"

    def UUIDString(self):
        return "u"

    def has_instance(self, _):
        return True

    def read_state_and_reason(self, _):
        return self.condition

    def jobStats(self, _):
        return self.last_job

    def coreDump(self, path):
        self.dumps.append((os.readlink(path), sorted(self.nodes)))
        self.status = "postmigrate"

    def unpause(self, _):
        if self.status == "finish-migrate":
            raise error_of(libvirt.VIR_ERR_INTERNAL_ERROR, "Migration is not finalized yet")
        if self.status == "postmigrate" and self.nodes:
            raise error_of(libvirt.VIR_ERR_INTERNAL_ERROR, latch.CAUGHT)
        self.status = "running"
        return True

    def metadata(self, *_):
        return ""

    def monitor(self, text, _):
        request = json.loads(text)
        self.on_command(request)
        match request["execute"]:
            case self.refused:
                return json.dumps({"error": {"desc": "refused"}})
            case "query-named-block-nodes":
                return json.dumps({"return": self.disks})
            case "query-status":
                return json.dumps({"return": {"status": self.status}})
            case "query-migrate":
                return json.dumps({"return": self.migration})
            case "x-debug-query-block-graph":
                return json.dumps({"return": {"edges": self.edges}})
            case "blockdev-add":
                self.nodes.add(request["arguments"]["node-name"])
            case "blockdev-del":
                self.nodes.discard(request["arguments"]["node-name"])
        return json.dumps({"return": sorted(self.nodes)})

    def refusal(self, action):
        try:
            return sending.set_latch(self.call, action).why
        except EffectError as error:
            return error.why


@pytest.fixture
def guest(monkeypatch, tmp_path):
    monkeypatch.setattr(latch, "SCRATCH", str(tmp_path))
    monkeypatch.setattr(operations.jobs, "may_be_latched", lambda _: True)
    monkeypatch.setattr(libvirt_qemu, "qemuMonitorCommand", Guest.monitor)
    return Guest()


@pytest.mark.parametrize("command", ["blockdev-add", "query-named-block-nodes"])
def test_a_refused_latch_does_not_count_as_closed(guest, command):
    guest.refused = command
    assert "refused" in guest.refusal(CLOSE)


@pytest.mark.parametrize("status", ["finish-migrate", "postmigrate"])
def test_a_latch_after_the_last_page_is_too_late(guest, monkeypatch, status):
    monkeypatch.setattr(sending.jobs, "outgoing_migration", lambda _: OutgoingJob("first"))
    close = LatchVm(0, "web", closed=True, job="first")
    guest.refused = "blockdev-add"
    with pytest.raises(EffectError):
        sending.set_latch(guest.call, close)
    guest.status = status
    assert sending.set_latch(guest.call, close).facts == (sending.TOO_LATE,)


def test_a_refusal_counts_only_if_the_latch_is_not_as_wanted(guest):
    guest.refused = "blockdev-del"
    assert not guest.refusal(RELEASE)
    assert not guest.refusal(CLOSE)
    assert "does not release" in guest.refusal(RELEASE)
    guest.refused = "blockdev-add"
    assert "refused" in guest.refusal(CLOSE), "the latch that it has may be spent"
    assert not guest.refusal(RELEASE)
    assert not guest.nodes


@pytest.mark.parametrize("before", [{latch.NAME}, {latch.SPARE}, {latch.NAME, latch.SPARE}])
@pytest.mark.parametrize("last_page_at", range(12))
def test_a_latch_catches_whenever_the_last_page_interrupts_its_renewal(guest, before, last_page_at):
    commands = itertools.count()
    catching = set()

    def send_last_page(request):
        if next(commands) == last_page_at:
            guest.status = "postmigrate"
            catching.update(guest.nodes)
        if request["execute"] == "blockdev-del":
            catching.discard(request["arguments"]["node-name"])

    guest.nodes = set(before)
    guest.on_command = send_last_page
    latch.renew_if_present(guest)
    if guest.status == "running":
        assert guest.nodes == {latch.NAME}
    else:
        assert catching
    latch.release(guest)
    assert not guest.nodes


def test_a_resume_ends_the_label_of_a_migration_without_a_latch(guest):
    labels = [domain_xml.format_label_element(7, "digest")]
    guest.metadata = lambda *_: labels[0].replace("<copy", f"<copy{domain_xml.UNLATCHED}")
    guest.setMetadata = lambda _, label, *more: labels.append(label)
    operations._unlatch_and_unpause(guest.call, RESUME, guest)
    assert labels[1:] == labels[:1]


def test_a_renewal_closes_no_latch(guest):
    latch.renew_if_present(guest)
    assert not guest.nodes


def stop_with_latch(guest, status, migration, reason=libvirt.VIR_DOMAIN_PAUSED_MIGRATION):
    guest.nodes = {latch.NAME}
    guest.condition = (libvirt.VIR_DOMAIN_PAUSED, reason)
    guest.status = status
    guest.migration = {"status": migration}


@pytest.mark.parametrize("migration", ["failed", "cancelled"])
def test_a_stuck_qemu_goes_on_after_a_dump_to_nowhere(guest, migration):
    stop_with_latch(guest, "finish-migrate", migration)
    assert "not recovered" in guest.refusal(CLOSE)
    assert operations._unlatch_and_unpause(guest.call, replace(RESUME, unlatch=False), guest) == operations.ASK_AGAIN
    assert guest.dumps == [(os.devnull, [])]
    guest.last_job = {"operation": libvirt.VIR_DOMAIN_JOB_OPERATION_DUMP}
    operations._unlatch_and_unpause(guest.call, replace(RESUME, unlatch=False), guest)
    assert guest.status == "running"


def test_a_user_can_resume_a_paused_guest_after_the_release(guest):
    stop_with_latch(guest, "finish-migrate", "failed", libvirt.VIR_DOMAIN_PAUSED_USER)
    assert not guest.refusal(RELEASE)
    assert guest.status == "postmigrate"


@pytest.mark.parametrize(
    ("operation", "job", "runs"),
    [
        (libvirt.VIR_DOMAIN_JOB_OPERATION_DUMP, "", True),
        (libvirt.VIR_DOMAIN_JOB_OPERATION_SNAPSHOT, "", True),
        (libvirt.VIR_DOMAIN_JOB_OPERATION_DUMP, Job.MIGRATION.value, False),
        (libvirt.VIR_DOMAIN_JOB_OPERATION_MIGRATION_OUT, "", False),
        (libvirt.VIR_DOMAIN_JOB_OPERATION_BACKUP, "", False),
        (None, "", False),
    ],
)
def test_a_resume_releases_the_latch_only_if_the_memory_went_to_a_file(guest, operation, job, runs):
    stop_with_latch(guest, "postmigrate", "completed")
    guest.last_job = {"operation": operation}
    guest.current_job_name = lambda _: job
    outcome = operations._unlatch_and_unpause(guest.call, replace(RESUME, unlatch=False), guest)
    assert (guest.status == "running") is runs
    assert (LATCHED not in outcome.facts) is runs


def test_the_latch_stays_during_a_migration_and_after_its_last_page(guest):
    def ends_now(_):
        guest.condition = (libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_MIGRATION)
        guest.status = "postmigrate"
        return ""

    for guest.current_job_name in (lambda _: Job.MIGRATION.value, ends_now):
        assert not guest.refusal(CLOSE)
        assert "may be complete" in guest.refusal(RELEASE)
        assert guest.nodes == {latch.NAME}


@pytest.mark.parametrize(
    ("status", "migration", "released"),
    [
        ("paused", "cancelled", True),
        ("paused", "active", False),
        ("postmigrate", "completed", False),
        ("prelaunch", "failed", False),
        ("finish-migrate", "failed", True),
        ("finish-migrate", "device", False),
        ("finish-migrate", "completed", False),
    ],
)
def test_a_paused_guest_is_released_only_if_it_has_kept_its_memory(guest, status, migration, released):
    guest.refusal(CLOSE)
    guest.condition = (libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_USER)
    guest.status = status
    guest.migration = {"status": migration}
    assert (guest.refusal(RELEASE) == "") is released
    assert (not guest.nodes) is released


@pytest.mark.parametrize("present", [None, OutgoingJob("second"), OutgoingJob("first")])
def test_the_latch_closes_only_for_the_present_job(guest, monkeypatch, present):
    monkeypatch.setattr(sending.jobs, "outgoing_migration", lambda _: present)
    assert (guest.refusal(LatchVm(0, "web", closed=True, job="first")) == "") is (present == OutgoingJob("first"))


@pytest.mark.parametrize("permissions", [[], ["consistent-read"]])
def test_inactive_disks_refuse_a_migration(guest, permissions):
    guest.status = "paused"
    guest.edges = [{"name": "root", "perm": permissions}]
    assert ("could crash" in guest.refusal(CLOSE)) is (not permissions)


def test_an_abandoned_call_releases_nothing(guest):
    guest.refusal(CLOSE)
    guest.call.given_up.set()
    assert guest.refusal(RELEASE)
    assert guest.nodes


@pytest.mark.parametrize(
    "feature",
    [{"image": {"format-specific": {"data": {"lazy-refcounts": True}}}}, {"dirty-bitmaps": [{"persistent": True}]}],
    ids=["lazy", "bitmap"],
)
def test_a_fragile_image_needs_a_common_lock(guest, tmp_path, monkeypatch, feature):
    (tmp_path / "mounts").write_text("7 1 0:9 / /srv/a rw - nfs a:/a rw,nolock\n8 1 0:8 / /srv/b rw - nfs a:/b rw\n")
    (tmp_path / "link").symlink_to("/dev/drbd7400")
    monkeypatch.setattr(storage_probe, "MOUNTS", str(tmp_path / "mounts"))
    plain = {"ro": False, "file": "/dev/vg0/a", "image": {}}
    locked = ["/srv/b/web", 'json:{"file": {"filename": "/srv/b/web"}}']
    for file in (*locked, "/srv/a/web", "/dev/mirror/web", f"{tmp_path}/link", 'json:{"file": {"driver": "rbd"}}'):
        guest.disks = [plain, plain | feature | {"ro": True}, plain | feature | {"file": file}]
        assert ("no lock" in guest.refusal(CLOSE)) is (file not in locked)
        guest.nodes = {latch.NAME}
        assert latch.install(guest, optional=True) is (file in locked)
        assert bool(guest.nodes) is (file in locked)


@pytest.mark.parametrize(
    ("error", "is_alive", "counts"),
    [
        ("Resetting the Virtual Machine is required", True, True),
        ("Could not reopen qcow2 layer: Input/output error", True, False),
        ("Could not update bitmap directory: No space left on device", True, False),
        ('Failed to get "write" lock', True, False),
        ("client socket is closed", False, False),
    ],
)
def test_a_failed_resume_leads_to_a_boot_only_if_waiting_does_not_help(guest, error, is_alive, counts):
    def refuse(_):
        raise error_of(libvirt.VIR_ERR_INTERNAL_ERROR, error)

    guest.unpause = refuse
    guest.connect = lambda: SimpleNamespace(isAlive=lambda: is_alive)
    facts = ()
    with contextlib.suppress(libvirt.libvirtError):
        facts = operations._unlatch_and_unpause(guest.call, RESUME, guest).facts
    assert (UNRESUMABLE in facts) is counts


@pytest.mark.parametrize(
    ("hanging", "later"), [(RELEASE, CLOSE), (RESUME, CLOSE), (RELEASE, MIGRATE), (RESUME, MIGRATE), (MIGRATE, RELEASE)]
)
def test_no_call_overtakes_one_that_could_undo_it(guest, monkeypatch, hanging, later):
    answered = threading.Event()
    calls = CallsInFlight(lambda _: None, 1, guest, bool, print, bool)
    monkeypatch.setattr(calls, "_migrate_and_track", lambda *_: asyncio.sleep(0))

    async def story():
        first = asyncio.create_task(calls._run_tracked_call(hanging, guest.call, answered.wait))
        await asyncio.sleep(0)
        try:
            with pytest.raises(EffectError, match="an earlier call"):
                await calls.perform(later, guest.call.lines, None, None, None, None, None)
        finally:
            answered.set()
            await first

    asyncio.run(story())
