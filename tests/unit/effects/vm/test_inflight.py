"""How an instance is ended or suspended beside a migration (safety rules 53 and 54). A shell stands for QEMU."""

import asyncio
import signal
import subprocess
import threading
import time
import uuid
from dataclasses import replace

import libvirt
import pytest

from corolistener.core.model.reports import VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import SteerMigration
from corolistener.core.protocol.events import NEVER_RESUMED, ObservedInstance
from corolistener.effects.vm import inflight
from corolistener.effects.vm.inflight import CallsInFlight
from corolistener.effects.vm.settings import VmSettings
from corolistener.effects.vm.stop_causes import Ends

from .stages import eventually
from .stand_ins import MIGRATE, PAUSED, RESUME, RUNS, SENDS, STOP, SUSPEND, Libvirt, error_of, write_status

pytestmark = pytest.mark.usefixtures("status_files")


class Node:
    """The calls in flight to a stand-in of libvirt."""

    def __init__(self, host, stranded=False, superseded=False):
        self.host = host
        self.calls = CallsInFlight(lambda _: None, 1, host.call.driver, lambda _: stranded, print, lambda _: superseded)
        self.answered = threading.Event()

    def perform(self, action):
        return self.calls.perform(action, self.host.lines, None, None, None, VmSettings(), Ends(time.monotonic))

    async def hang(self, action, call, then=lambda: None):
        """Return the task of an action that hangs in this call of libvirt until `answered` is set."""

        def wait():
            self.answered.wait(60)
            then()

        self.host.meanwhile[call] = wait
        task = asyncio.create_task(self.perform(action))
        await eventually(lambda: call not in self.host.meanwhile or task.done())
        assert not task.done(), task.exception()
        return task


@pytest.fixture
def process():
    """Yield a process with the command line of a QEMU, and its UUID."""
    which = str(uuid.uuid4())
    argv = ["sh", "-c", "echo; read line", "guest=web", "-uuid", which]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        shell.stdout.readline()
        yield shell, which


def stop(process, **circumstances):
    """Return the signal that has ended the process, and the facts of the outcome. libvirt's destroy sends SIGTERM."""
    shell, which = process
    host = Libvirt(PAUSED)
    host.UUIDString = lambda: which
    host.meanwhile["destroy"] = shell.terminate
    outcome = asyncio.run(Node(host, **circumstances).perform(replace(STOP, uuid=which)))
    return -shell.wait(), outcome.facts


@pytest.mark.parametrize(
    ("phase", "stranded", "expected"),
    [
        ("perform3_done", False, signal.SIGKILL),
        ("confirm3", False, signal.SIGKILL),
        ("perform3", False, signal.SIGTERM),
        ("perform3_done", True, signal.SIGTERM),
    ],
    ids=["sent", "confirmed", "sending", "storage-failed"],
)
def test_only_a_source_that_has_sent_all_stores_nothing_in_its_images(process, phase, stranded, expected):
    write_status("migration", f"<job type='none' async='migration out' phase='{phase}'/>")
    assert stop(process, stranded=stranded) == (expected, ())


@pytest.mark.parametrize(("phase", "facts"), [("prepare", (NEVER_RESUMED,)), ("finish3", ()), (None, ())])
def test_a_killed_target_has_not_run_only_before_the_last_phase(process, phase, facts):
    if phase:
        write_status("migration", f"<job type='none' async='migration in' phase='{phase}'/>")
    assert stop(process, superseded=True) == (signal.SIGKILL, facts)


def fail_migration(host):
    host.fail_job()
    raise error_of(libvirt.VIR_ERR_OPERATION_ABORTED)


@pytest.mark.parametrize("ending", [SUSPEND, STOP], ids=["suspend", "stop"])
@pytest.mark.parametrize("earlier", [RESUME, MIGRATE], ids=["resume", "migration"])
def test_no_end_is_reported_before_a_call_that_could_undo_it(monkeypatch, earlier, ending):
    """The earlier call returns when libvirt is asked to end the instance for the second time, or after the outcome."""
    monkeypatch.setattr(inflight, "ABORT_S", 0.01)
    host = Libvirt(PAUSED if earlier is RESUME else RUNS)
    node = Node(host)
    looks = []

    def look_up(_):
        looks.append(host.condition)
        if len(looks) > 2:
            node.answered.set()
        return host

    host.lookupByName = look_up

    async def story():
        if earlier is RESUME:
            task = await node.hang(RESUME, "resume")
        else:
            task = await node.hang(MIGRATE, "migrateToURI3", then=lambda: fail_migration(host))
        await node.perform(ending)
        node.answered.set()
        await asyncio.gather(task, return_exceptions=True)

    asyncio.run(story())
    assert host.condition != RUNS


@pytest.mark.parametrize("ending", [SUSPEND, STOP, SteerMigration(0, "web", "", True, 0)], ids=["suspend", "stop", "abort"])
def test_a_migration_that_hangs_in_its_preparation_does_not_begin_later(monkeypatch, ending):
    monkeypatch.setattr(inflight, "ABORT_S", 0.01)
    node = Node(Libvirt())

    async def story():
        migration = await node.hang(MIGRATE, "setMetadata")
        end = asyncio.create_task(node.perform(ending))
        await asyncio.sleep(0)
        node.answered.set()
        await asyncio.gather(migration, end, return_exceptions=True)

    asyncio.run(story())
    assert not node.host.sent


def test_a_migration_that_its_lane_gives_up_is_aborted():
    node = Node(Libvirt(job=SENDS))

    async def story():
        migration = await node.hang(MIGRATE, "migrateToURI3")
        migration.cancel()
        try:
            await eventually(lambda: node.host.job is None, "the job ends", limit_s=20)
        finally:
            node.answered.set()
            await eventually(lambda: not node.calls.has_abandoned_call("web", type(MIGRATE)))

    asyncio.run(story())


def test_a_resume_that_its_lane_has_given_up_counts_as_a_run():
    node = Node(Libvirt(PAUSED))

    async def story():
        resume = await node.hang(RESUME, "resume")
        resume.cancel()
        await asyncio.gather(resume, return_exceptions=True)
        observed = node.calls.adjust_for_pending_calls(ObservedInstance(Vm("web", 1), VmState.SUSPENDED))
        node.answered.set()
        await eventually(lambda: not node.calls.has_abandoned_call("web", type(RESUME)))
        return observed.state

    assert asyncio.run(story()) is VmState.RUNNING
