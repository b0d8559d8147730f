"""The effect against the recorded answers of a real Xen (xen.json, made by tests/lab/xen/record.py).

`Replay` stands for libvirt's connection, its domain and `xl`. It answers as Xen did in the current state. A command leads to
the state and the events that it really led to, and fails the test if it was not recorded in this state.
"""

import asyncio
import json
import subprocess
from pathlib import Path
from types import SimpleNamespace

import libvirt
import pytest

from corolistener.core.model.reports import Pause
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import MigrateVm
from corolistener.core.protocol.events import InstanceChanged, Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm import files
from corolistener.effects.vm.connections import Fault
from corolistener.effects.vm.drivers import xen
from corolistener.effects.vm.settings import Manage
from corolistener.ids import NodeId, VmName
from unit.effects.vm.stages import RUNNING, SUSPENDED, UNTIL, Libvirt, eventually

RECORDED = json.loads(Path(__file__).with_name("xen.json").read_text())
STATES = RECORDED["states"]
WEB = Vm(VmName("web"), 163840, uuid=STATES["off"]["UUIDString"])


def answered(answer):
    if isinstance(answer, dict) and "error" in answer:
        error = libvirt.libvirtError(answer["text"])
        error.err = (answer["error"], 0, answer["text"], 2, "", None, None, -1, -1)
        raise error
    return answer


class Domain:
    """Like libvirt's, it has the id that the guest had when it was looked up."""

    def __init__(self, replay, answers):
        self.replay, self.answers, self.id = replay, answers, answers()["ID"]

    def ID(self):
        return self.id

    def __getattr__(self, name):
        def call(*args):
            self.replay.calls.append(name)
            if (key := " ".join(map(str, (name, *args)))) in self.answers():
                return answered(self.answers()[key])
            return self.replay.command(name, *args)

        return call


class Replay:
    def __init__(self, state):
        self.state, self.calls, self.listeners, self.defined = state, [], [], []
        self.migration = lambda uri, parameters, flags: None

    def go(self, command):
        step = RECORDED["steps"][f"{self.state}: {command}"]
        self.state = step["to"]
        self.tell(step["events"])

    def tell(self, events):
        for event, detail, number in events:
            for listener in self.listeners:
                listener(None, SimpleNamespace(name=lambda: "web", ID=lambda it=number: it), event, detail, None)

    def command(self, name, *args):
        if name == "migrateToURI3":
            for flag in ("ABORT_ON_ERROR", "UNSAFE", "TLS"):
                if args[2] & getattr(libvirt, f"VIR_MIGRATE_{flag}"):
                    answered(RECORDED["refusals"][flag])
            for parameter in args[1]:
                answered(RECORDED["refusals"].get(parameter))
            self.migration(*args)
        elif name != "setMetadata":
            answered(RECORDED["refusals"].get(name))
            self.go(name)

    def run(self, words, **_):
        if words != ["xl", "list", "-v"]:
            assert words[2] == str(STATES[self.state]["ID"])
            self.calls.append(f"xl {words[1]}")
            self.go(f"xl {words[1]}")
        return subprocess.CompletedProcess(words, 0, STATES[self.state]["xl"], "")

    def connection(self, uri):
        def named(name):
            return Domain(self, lambda: STATES[self.state] if name == "web" else RECORDED["host"][name])

        def listen(_, kind, listener, __):
            self.listeners += [listener] * (kind == libvirt.VIR_DOMAIN_EVENT_ID_LIFECYCLE)

        idle = ("setKeepAlive", "close", "registerCloseCallback", "unregisterCloseCallback", "domainEventDeregisterAny")
        idle += ("networkEventRegisterAny", "networkEventDeregisterAny")
        return SimpleNamespace(
            **dict.fromkeys((*idle, "storagePoolEventRegisterAny", "storagePoolEventDeregisterAny", "isAlive"), lambda *_: 1),
            getType=lambda: RECORDED["host"]["getType"],
            getInfo=lambda: RECORDED["host"]["getInfo"],
            domainEventRegisterAny=listen,
            lookupByName=named,
            lookupByID=lambda number: named({0: "Domain-0"}[number]),
            lookupByUUIDString=lambda _: named("web"),
            listAllDomains=lambda: [named("Domain-0"), named("web")],
            defineXML=lambda text: self.defined.append((uri, text)),
        )


@pytest.fixture
def play(monkeypatch):
    """`play(state, story, **settings)` runs `story(stage, replay)` with an effect that has connected in that state."""

    def run(state, story, **settings):
        replay = Replay(state)
        monkeypatch.setattr(libvirt, "open", replay.connection)
        monkeypatch.setattr(xen.subprocess, "run", replay.run)
        monkeypatch.setattr(files, "EVERY_S", 0.01)
        stage = Libvirt("xen:///system", "rbd", manage=Manage.ALL, **settings)

        async def whole():
            await stage.open()
            try:
                await story(stage, replay)
            finally:
                await stage.close()

        asyncio.run(whole())

    return run


def seen(stage):
    instance = stage.told.instances.get(WEB.name)
    return instance and (instance.state, instance.pause)


async def becomes(stage, wanted):
    await eventually(lambda: seen(stage) == wanted, lambda: seen(stage), limit_s=20)


def phases(name):
    found = [each for each in STATES if each.rpartition(" ")[0] == name]
    assert found
    return found


def ends(stage):
    return [each.by_user for each in stage.told.events if isinstance(each, InstanceChanged) and each.instance is None]


RUNS, PAUSED, STARTS = (RUNNING, Pause.OTHER), (SUSPENDED, Pause.CALL), (SUSPENDED, Pause.STARTING)


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        *((each, None) for each in ("off", "shut down", "not rebooted")),
        *((each, RUNS) for each in ("running", "unpaused by xl", "rebooted", "started by hand")),
        *((each, PAUSED) for each in ("paused", "paused by xl", "paused twice", "arrived")),
        *((each, STARTS) for each in phases("rebooting")),
    ],
)
def test_the_state_is_xens_word_and_domain_0_is_no_vm(play, state, expected):
    async def story(stage, replay):
        assert seen(stage) == expected
        assert set(stage.told.instances) <= {"web"}
        assert (await eventually(lambda: stage.told.capacities))[0].memory_kib == (1535 - 900) * 1024
        assert "snapshotNum" not in replay.calls

    play(state, story)


def test_a_guest_that_arrives_is_busy_until_the_migration_has_ended(play):
    async def story(stage, replay):
        for replay.state in [each for each in phases("arriving") if "web" in STATES[each]["xl"]]:
            stage.effect.on_start_hook(WEB.name)
            await becomes(stage, (SUSPENDED, Pause.BUSY))
            assert (await stage.resume(WEB)).result is Result.FAILED
        assert stage.told.state(WEB.name) == (SUSPENDED, 3)
        replay.state = "arrived"
        await becomes(stage, PAUSED)

    play("off", story)


def test_start_resume_and_suspend(play):
    async def story(stage, replay):
        for action, state in ((stage.start, "paused"), (stage.resume, "running"), (stage.suspend, "paused")):
            assert ((await action(WEB)).result, replay.state) == (Result.DONE, state)
        assert not [each for each in replay.calls if each.startswith("xl")]

    play("off", story)


def test_a_suspend_does_not_believe_libvirt(play):
    assert RECORDED["steps"]["unpaused by xl: suspend"]["to"] == "unpaused by xl", "libvirt's suspend does nothing"

    async def story(stage, replay):
        await becomes(stage, PAUSED)
        replay.go("xl unpause")
        await becomes(stage, RUNS)
        assert ((await stage.suspend(WEB)).result, replay.state) == (Result.DONE, "paused")

    play("paused", story)


@pytest.mark.parametrize("state", ["paused by xl", "paused twice"])
def test_a_resume_undoes_every_pause(play, state):
    async def story(stage, replay):
        assert ((await stage.resume(WEB)).result, replay.state) == (Result.DONE, "running")

    play(state, story)


@pytest.mark.parametrize("hook", [True, False])
def test_a_reboot_is_no_stop(play, hook):
    async def story(stage, replay):
        step = RECORDED["steps"]["running: reboot"]
        replay.state = next(each for each in phases("rebooting") if STATES[each]["ID"] < 0)
        if hook:
            stage.effect.on_start_hook(WEB.name)
            await becomes(stage, STARTS)
        replay.state = step["to"]
        replay.tell(step["events"])
        await eventually(lambda: stage.told.state(WEB.name) == (RUNNING, 0))
        assert ends(stage) == []
        await asyncio.sleep(0.1)
        replay.state = "off"  # the next end is seen before its event: the reboot's event must not explain it
        stage.effect.on_start_hook(WEB.name)
        assert await eventually(lambda: ends(stage)) == [None]

    play("running", story)


def test_a_reboot_that_the_hook_refuses_is_no_shutdown_by_the_user(play):
    async def story(stage, replay):
        replay.state, step = "not rebooted", RECORDED["steps"]["rebooted: reboot, refused by the hook"]
        stage.effect.on_start_hook(WEB.name)
        replay.tell(step["events"])
        await eventually(lambda: set(ends(stage)) - {None})
        assert set(ends(stage)) - {None} == {False}

    play("rebooted", story)


def test_a_shutdown_is_the_users_even_after_a_question_about_the_running_guest(play):
    async def story(stage, replay):
        before = len(stage.told.events)
        stage.effect.on_start_hook(WEB.name)
        await eventually(lambda: len(stage.told.events) > before)
        replay.go("shutdown")
        await eventually(lambda: True in ends(stage), lambda: ends(stage), limit_s=20)

    play("started by hand", story)


def migrate(stage):
    return stage.do(MigrateVm(stage.ticket(), WEB.name, NodeId(2), "10.0.0.2", UNTIL, Reason.ORDERED, WEB.uuid, paused=True))


@pytest.mark.parametrize("tls", [True, False])
def test_a_migration_has_only_what_libxl_takes_and_sends_the_definition_without_its_label(play, tls):
    async def story(stage, replay):
        asked = []
        replay.migration = lambda *args: asked.extend(args)
        assert (await migrate(stage)).result is Result.DONE
        (uri, parameters, flags), [(there, written)] = asked, replay.defined
        assert uri == there == "xen+tls://10.0.0.2/system"
        assert ("generation" in written, "generation" in parameters["destination_xml"]) == (False, True)
        assert (bool(flags & libvirt.VIR_MIGRATE_TUNNELLED), "migrate_uri" in parameters) == (tls, not tls)
        assert flags & (libvirt.VIR_MIGRATE_PAUSED | libvirt.VIR_MIGRATE_PERSIST_DEST) == libvirt.VIR_MIGRATE_PAUSED

    play("running", story, migrate_uri="qemu+tls://{address}/system", migrate_tls=tls)


def test_memory_is_not_tunnelled_through_a_connection_without_encryption(play):
    async def story(stage, replay):
        assert "migrate_tls = false" in (await migrate(stage)).why
        assert "migrateToURI3" not in replay.calls

    play("running", story, migrate_uri="xen+tcp://{address}/system", migrate_tls=True)


def test_a_suspend_does_not_wait_for_a_migration(play):
    async def story(stage, replay):
        loop, over = asyncio.get_running_loop(), asyncio.Event()
        replay.migration = lambda *_: asyncio.run_coroutine_threadsafe(over.wait(), loop).result()
        migration = loop.create_task(migrate(stage))
        await eventually(lambda: "migrateToURI3" in replay.calls)
        assert (await asyncio.wait_for(stage.suspend(WEB), 20)).result is Result.DONE
        assert (replay.state, migration.done()) == ("paused by xl", False)
        over.set()
        await migration

    play("running", story)


@pytest.mark.parametrize("said", ["", STATES["running"]["xl"].replace(WEB.uuid, "?")])
def test_a_list_that_is_not_understood_proves_nothing(monkeypatch, said):
    monkeypatch.setattr(xen, "run_xl", lambda *_: said)
    with pytest.raises(Fault, match="not understood"):
        xen.list_xen_guests()


def test_a_guest_that_only_xen_knows_is_destroyed_and_counts_until_xen_has_let_it_go(monkeypatch):
    listed, asked = [STATES["running"]["xl"]], []

    def xl(*words):
        if words[0] == "destroy":
            asked.append(words[1])
            listed.append(listed[0].replace("-b----", "--p--d"))
        return listed[-1]

    monkeypatch.setattr(xen, "run_xl", xl)
    driver, number = xen.Xen(), STATES["running"]["ID"]
    assert (driver.instance_numbers_by_uuid(), driver.terminate_instance(number + 1, WEB.uuid), asked) == (
        {WEB.uuid: number},
        False,
        [],
    )
    assert (driver.terminate_instance(number, WEB.uuid), asked) == (False, [str(number)])
    listed.append(STATES["off"]["xl"])
    assert driver.ensure_instance_ended(WEB.uuid, force=True)
