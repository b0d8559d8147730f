"""What a real `Node` passes to its core. The simulator builds its own configuration, so no story would notice a loss here."""

import asyncio
import contextlib
import os
from operator import attrgetter
from types import SimpleNamespace

import pytest

from corolistener.core.model import needs
from corolistener.core.model.config import Cluster, ConfigId, EvictionPolicy, NodeEntry, OnShutdown, ProofKind
from corolistener.core.model.rows import Placed, Version
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.protocol import events
from corolistener.core.protocol.actions import FeedWatchdog, SwitchWatchdog
from corolistener.daemon.node import vm_effects
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.log import Log
from corolistener.daemon.process.sdnotify import Notifier
from corolistener.daemon.ring.membership import Timers
from corolistener.effects.fencing.watchdog import Altered, Taken
from corolistener.effects.peer import removal
from corolistener.effects.vm.settings import Manage
from corolistener.errors import EffectError
from corolistener.host import weak_watchdog
from corolistener.settings import schema

CLUSTER = Cluster(ConfigId(1, ""), "vms", tuple(NodeEntry(each, f"n{each}", f"192.0.2.{each}") for each in (1, 2, 3)))
HOST = {"vms.uri": '"test:///default"', "service.unit": '"none"'}
AGENT = '[{nodes = ["n1", "n2"], program = "/bin/true", timeout_s = 900, options = {plug = "{name}"}}]'


class Device:
    """A watchdog that is armed as `taken`, or is missing. `error` is raised by all later calls."""

    def __init__(self, identity="i6300ESB timer", timeout_ms=10_000, adopted=False, rounds=1):
        self.taken = Taken(identity, timeout_ms, adopted, True, None, rounds=rounds)
        self.asked_ms = None
        self.error = None

    def arm_or_adopt(self, kept, timeout_ms):
        self.feed()
        self.asked_ms = timeout_ms
        return self.taken

    def feed(self):
        if self.error is not None:
            raise self.error

    def stop(self):
        pass

    def release(self):
        pass


class Daemon:
    """Opens nodes in a directory. `told` has the events for the core, which never runs."""

    def __init__(self, root):
        self.root = root
        self.told = []
        self.conf = root / "corosync.conf"
        self.conf.write_text("totem {\n}\n")
        (root / "run").mkdir()
        (root / "state").mkdir(mode=0o700)

    def settings(self, values):
        places = {"paths.run": "run", "paths.state": "state", "paths.log": "log", "locks.directory": ""}
        own = {key: f'"{self.root / name}"' for key, name in places.items()} | {"cluster.corosync_conf": f'"{self.conf}"'}
        path = self.root / "corolistener.toml"
        path.touch(0o600)
        path.write_text("".join(f"{key} = {value}\n" for key, value in (own | HOST | values).items() if value is not None))
        return schema.load(str(path))

    @contextlib.asynccontextmanager
    async def opened(self, values, device):
        settings = self.settings(values)
        with contextlib.closing(Log(settings.log)) as log:
            node = Node(settings, 1, CLUSTER, log, Notifier(), device, {})
            node.process_events = self.told.extend
            node.pump.post_event = self.told.append
            try:
                await node.open()
                yield node
            finally:
                await node.close()

    def start(self, values=None, device=None, then=None):
        """Open a node, call `then` with it, and return the core's last configuration."""

        async def run():
            async with self.opened(values or {}, device or Device()) as node:
                if then is not None and (waiting := then(node)) is not None:
                    await waiting

        asyncio.run(run())
        return self.last(events.Configured).config

    def last(self, kind):
        return [each for each in self.told if isinstance(each, kind)][-1]


@pytest.fixture
def daemon(tmp_path, monkeypatch):
    pytest.importorskip("libvirt")
    monkeypatch.setattr(weak_watchdog, "virtual", lambda: False)
    return Daemon(tmp_path)


SETTINGS = [
    ("fencing.proofs", '["agent"]', "vms.proofs", (ProofKind.AGENT,)),
    ("fencing.disallowed", '"hold"', "vms.disallowed", EvictionPolicy("hold")),
    ("fencing.weak_watchdogs", "true", "vms.weak_watchdogs", True),
    ("fencing.witness", '"ping"', "vms.witness_hold_ms", 30_000),
    ("fencing.hold_s", 600, "vms.hold_ms", 600_000),
    ("fencing.heartbeat_ms", 400, "timing.heartbeat_ms", 400),
    ("fencing.lease_ms", 20_000, "timing.lease_ms", 20_000),
    ("fencing.grace_ms", 2100, "timing.grace_ms", 2100),
    ("fencing.margin_ms", 1100, "timing.margin_ms", 1100),
    ("fencing.restart_ms", 5100, "timing.restart_ms", 5100),
    ("fencing.hello_ms", 2200, "timing.hello_ms", 2200),
    ("fencing.reconcile_ms", 91_000, "timing.reconcile_ms", 91_000),
    ("fencing.start_grace_s", 61, "timing.start_grace_ms", 61_000),
    ("fencing.slave_delay_s", 6, "timing.slave_delay_ms", 6000),
    ("fencing.agent", AGENT, "vms.agents", (2,)),
    ("vms.on_shutdown", '"refuse"', "vms.on_shutdown", OnShutdown("refuse")),
    ("vms.shutdown_timeout_s", 77, "vms.shutdown_ms", 77_000),
    ("vms.storage_timeout_s", 78, "vms.storage_ms", 78_000),
    ("vms.parallel_starts", 7, "vms.parallel_starts", 7),
    ("vms.tolerate", 1, "vms.tolerate", 1),
    ("vms.on_overcommit", '"warn"', "vms.refuses_overcommit", False),
    ("vms.release_locks", "true", "vms.releases", True),
    ("vms.mirror_verify_days", 9, "vms.verify_days", 9),
    ("vms.migrate_timeout_s", 79, "vms.migration.timeout_ms", 79_000),
    ("vms.migrate_throttle", "false", "vms.migration.throttles", False),
    ("vms.migrate_downtime_ms", 432, "vms.migration.downtime_ms", 432),
    ("vms.migrate_bandwidth_mib", 43, "vms.migration.bandwidth_mib", 43),
    ("vms.migrate_network", '"10.0.0.0/24"', "vms.migration.network", "10.0.0.0/24"),
    ("vms.hold_off_s", 123, "vms.voluntary.hold_off_ms", 123_000),
    ("service.timeout_s", 44, "serving.stop_ms", 44_000),
    ("service.killable", "false", "serving.killable", False),
    ("service.max_restarts", 7, "serving.max_restarts", 7),
    ("cluster.on_takeover", '"keep"', "on_takeover.value", "keep"),
]
"""A key, a value that is not the default, the field of the core's `Config`, and its value."""


def fields_of(config):
    return {field: attrgetter(field)(config) for _, _, field, _ in SETTINGS}


def test_each_setting_reaches_the_core(daemon):
    wanted = {field: value for _, _, field, value in SETTINGS}
    assert [field for field, value in fields_of(daemon.start()).items() if value == wanted[field]] == []
    config = daemon.start({key: value for key, value, _, _ in SETTINGS})
    assert fields_of(config) == wanted
    assert config.vms.agents_by_name == (1, 2)
    assert dict(config.relied_on)["fencing.grace_ms"] == "2100"


def test_a_reload_applies_live_settings_and_keeps_the_others(daemon):
    def reload(node):
        node.apply_settings(daemon.settings({"fencing.agent": AGENT, "vms.tolerate": 1, "vms.uri": None}), CLUSTER)
        assert node.pump.deadlines_ms["fence"] > 900_000
        assert node.settings.vms.uri is not None

    config = daemon.start(then=reload)
    assert (config.vms.agents, config.vms.tolerate, config.shared.restart) == ((2,), 1, ("vms.uri",))


def test_the_lease_follows_corosyncs_timers(daemon):
    timers = Timers(token=3000, consensus=3600, device=30_000)
    for values in ({}, {"fencing.lease_ms": 20_000}):
        timing = daemon.start(values, then=lambda node: node._on_corosync_timers(timers)).timing
        assert (timing.detection_ms, timing.lease_ms) == (6600, 38_100)


def test_the_heartbeat_disk_and_the_database_reach_the_core(daemon):
    assert (daemon.start().disk, daemon.start().database) == (None, False)
    disk = {"device": f'"{daemon.root}/beats"', "beat_ms": 700, "stale_ms": 7000, "arbiter": "false"}
    config = daemon.start({f"disk.{key}": value for key, value in disk.items()} | {"database.port": 5433})
    assert (config.disk.beat_ms, config.disk.stale_ms, config.disk.arbiter, config.database) == (700, 7000, False, True)


@pytest.mark.parametrize(
    ("device", "told"),
    [
        (Device(timeout_ms=12_000), events.WatchdogArmed(12_000, fresh=True)),
        (Device(adopted=True), events.WatchdogArmed(10_000, fresh=False)),
        (Device("IPMI"), events.WatchdogArmed(10_000, fresh=True, feeds_slowly=True)),
        (Device(timeout_ms=4000), events.WatchdogArmed(0)),
    ],
    ids=["read back", "adopted", "a BMC feeds slowly", "shorter than a restart"],
)
def test_the_core_learns_what_the_watchdog_is(daemon, device, told):
    daemon.start({"fencing.watchdog_timeout_ms": 11_000}, device)
    assert (device.asked_ms, daemon.last(events.WatchdogArmed)) == (11_000, told)


@pytest.mark.parametrize(
    ("identity", "is_virtual", "why"),
    [("hpwdt", False, ""), ("Software Watchdog", False, "software"), ("hpwdt", True, "virtual")],
)
def test_the_core_learns_that_a_watchdog_is_weak(daemon, monkeypatch, identity, is_virtual, why):
    monkeypatch.setattr(weak_watchdog, "virtual", lambda: is_virtual)
    weak = daemon.start(device=Device(identity)).vms.weak
    assert (why in weak, bool(weak)) == (True, bool(why))


@pytest.mark.parametrize(
    ("values", "is_armed"),
    [
        ({"vms.uri": None}, False),
        ({"vms.uri": None, "database.directory": '"/nonexistent"', "database.hook": '"/bin/false"'}, True),
        ({"fencing.watchdog": '"off"'}, False),
    ],
)
def test_a_node_with_vms_or_a_database_arms_its_watchdog(daemon, values, is_armed):
    config = daemon.start(values)
    assert bool(daemon.last(events.WatchdogArmed).timeout_ms) == is_armed
    assert config.vms.hypervisor == ("vms.uri" not in values)


@pytest.mark.parametrize("lost", ["at the start", "at a feed", "at `arm`"])
def test_a_node_without_its_required_watchdog_gets_no_vms(daemon, lost):
    device = Device()
    if lost == "at the start":
        device.error = EffectError("take", "no device")

    async def lose(node):
        perform = node.vms.performers_by_lane()["watchdog"]
        if lost == "at a feed":
            device.error = Altered(0, "switched off")
            await perform(FeedWatchdog(1, until=1 << 60))
        elif lost == "at `arm`":
            await perform(SwitchWatchdog(1, on=False))
            device.error = EffectError("take", "no device")
            with pytest.raises(EffectError):
                await perform(SwitchWatchdog(2, on=True))
        await asyncio.sleep(0.1)  # libvirt reports the capacity
        config = node.vms.core_config()
        assert (config.lacks_watchdog, config.capacity) == (True, None)

    daemon.start({"fencing.watchdog": '"required"'}, device, lose)


def test_the_core_learns_what_the_storages_guard(daemon):
    storages = {"vms.shared_storage": '["/dev/vg0", "rbd"]', "vms.activation": '"lvm"', "vms.storage_hook": '"/bin/true"'}
    vms = daemon.start(storages | {"disk.device": '"/dev/vg0/beats"'}).vms
    assert ("/dev/vg0" in vms.unlocked, vms.activation, vms.disk_storage) == (True, True, "/dev/vg0")
    assert [storage for storage, _ in vms.lock_ms] == ["rbd"]
    assert not daemon.start().vms.activation


@pytest.mark.parametrize(("uri", "can"), [("qemu:///system", True), ("xen:///system", False)])
def test_the_core_learns_what_the_hypervisor_can_do(daemon, monkeypatch, uri, can):
    monkeypatch.setattr(vm_effects.VmEffects, "_create_hypervisor_effects", lambda _: None)
    vms = daemon.start({"vms.uri": f'"{uri}"', "fencing.isolation_watchdog_ms": 10_000}).vms
    assert (vms.migration.watched, vms.migration.moves_paused, vms.isolation is not None) == (can, can, can)


def test_an_isolation_counts_both_rounds_of_a_watchdog(daemon, monkeypatch):
    monkeypatch.setattr(vm_effects.VmEffects, "_create_hypervisor_effects", lambda _: None)
    values = {"vms.uri": '"qemu:///system"', "fencing.isolation_watchdog_ms": 10_500, "fencing.watchdog_timeout_ms": 60_000}
    isolation = daemon.start(values, Device(timeout_ms=120_000, rounds=2)).vms.isolation
    assert (isolation.short_ms, isolation.usual_ms, isolation.rounds) == (22_000, 120_000, 2)
    assert isolation.obstacle, "nothing has been examined yet"


def test_the_core_learns_what_an_earlier_daemon_has_left(daemon, monkeypatch):
    class Left:
        vms = ("web",)

    async def runs(_):
        return True

    async def own_locks(_):
        return ("service",)

    monkeypatch.setattr("corolistener.effects.isolation.effect.IsolationEffect.open", lambda it: setattr(it, "record", Left))
    monkeypatch.setattr("corolistener.effects.keeper.link.Keeper.open", lambda _: 1234)
    monkeypatch.setattr("corolistener.effects.service.service.Service.is_running_here", runs)
    monkeypatch.setattr("corolistener.effects.service.lockfiles.LockFiles.find_own_locks", own_locks)
    daemon.start()
    assert daemon.last(events.WatchdogArmed).isolated == ("web",)
    assert daemon.last(events.HoldingsFound) == events.HoldingsFound(False, ("service",), True, 1234)


def test_a_removed_node_does_not_trust_its_ledger(daemon):
    daemon.start()
    assert not daemon.last(events.LedgerRecalled).removed
    removal.write_note(daemon.conf, daemon.conf.read_bytes())
    daemon.start()
    recalled = daemon.last(events.LedgerRecalled)
    assert (recalled.removed, recalled.doubt) == (True, removal.DOUBT)


def test_the_hypervisor_gets_its_settings(daemon):
    values = {
        "manage": ('"all"', Manage("all")),
        "shared_storage": ('["/srv/vms"]', ("/srv/vms",)),
        "reserved_memory_percent": (21, 21),
        "memory_overcommit_percent": (150, 150),
        "max_per_node": (5, 5),
        "migrate_uri": ('"qemu+ssh://{address}/system"', "qemu+ssh://{address}/system"),
        "migrate_network": ('"10.0.0.0/24"', "10.0.0.0/24"),
    }

    def compare(node):
        made = node.vms.hypervisor.room._settings
        assert {key: getattr(made, key) for key in values} == {key: wanted for key, (_, wanted) in values.items()}
        assert (made.migrate_tls, made.mirrored, made.locks) == (True, False, node.settings.paths.run)

    daemon.start({f"vms.{key}": text for key, (text, _) in values.items()}, then=compare)


def test_each_process_is_a_new_incarnation_of_the_same_boot(daemon):
    first = daemon.start()
    second = daemon.start()
    assert first.boot == second.boot != ""
    assert first.incarnation != second.incarnation


def test_the_core_learns_the_capacity_and_what_it_answers_for(daemon):
    async def need_a_bridge(node):
        vm = Vm("web", 1024, later=needs.build_vm_later(["bridge absent0"]))
        node.vms.update_managed_vms(Version(), {"web": Placed(vm, 2, 1)})
        for _ in range(3000):
            if node.vms.capacity and node.vms.capacity.lacks:
                break
            await asyncio.sleep(0.01)

    vms = daemon.start(then=need_a_bridge).vms
    assert vms.capacity.lacks == {"bridge absent0"}
    assert vms.examined == needs.checksum_of(vms.capacity.lacks)


def test_the_core_learns_of_failed_trial_starts(daemon):
    refused = (("no such machine type", frozenset({"web"})),)

    def fail_trial(node):
        node.vms._trials = SimpleNamespace(refused=refused, tried="0123")
        node.vms._update_capacity(Capacity(1, 1024, 1))
        assert (node.config.vms.capacity.refused, node.config.vms.tried) == (refused, "0123")

    daemon.start(then=fail_trial)


def test_only_a_reload_counts_as_one(daemon):
    def reload(node):
        node.apply_settings(node.settings, CLUSTER)
        assert daemon.last(events.Configured) == events.Configured(node.config, True)
        node._on_capacity_changed()
        assert daemon.last(events.Configured) == events.Configured(node.config, False)

    assert daemon.start(then=reload).pid == os.getpid()
