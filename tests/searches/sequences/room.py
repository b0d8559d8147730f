"""A simulated machine room: hosts with one cable each, a switch, a NAS with the heartbeat file, and an operator."""

from collections import Counter
from functools import partial
from typing import NamedTuple

from corolistener.core.model.edits import RemoveNode
from corolistener.core.protocol.events import Departure
from corolistener.sim.faults.registry import ALL_FAULTS
from corolistener.sim.runs.script import Teller

from .events import CLUSTERS, MIRRORED, THIRD, THIRD_IS_MASTER, WITH_QNETD, WITH_THIRD, Event, Intent

TICK_MS = 250
BRIEF_MS = 8000
NOTICE_MS = 8000
"""The time in which a host notices that another has gone."""
BOOT_MS = 5000
STOP_MS = 330_000
"""When systemd kills a daemon that has not ended."""
REMOVAL_MS = 120_000
TRY_MS = 3000
VM_GIB = 4
USED_MIB = 500
"""A migration of this memory takes 5 s, so that a hasty event meets it."""
HOST_GIB = {2: 16, 3: 10}
"""The memory of a host, by the number of hosts with VMs. One of three hosts has room for only two VMs."""


class Timers(NamedTuple):
    """The long timers in seconds: those of the README's cluster, divided by the same number."""

    watchdog: int
    start_grace: int
    lock: int
    storage: int
    long_outage: int

    @staticmethod
    def divided(by: int) -> "Timers":
        return Timers(*(each // by for each in (120, 60, 90, 60, 240)))


class Begun(NamedTuple):
    at: int
    event: Event


class Room:
    """Carries out events. A host that the cluster has reset or switched off boots again.

    - `vm_hosts`: the hosts that can run VMs. Each begins with one.
    - `outages`: how many events keep each thing away: the `switch`, the `nas`, the mirrors' `link`, or a host's cable.
    - `stopping`: the hosts that are shutting down, each with the time of the order.
    - `off_since`: the hosts that are off.
    - `removed`: the hosts that the operator has really removed.
    """

    def __init__(self, cluster: str, timers: Timers, referee, timing: str = "", options: str = "") -> None:
        self.timers = timers
        self.mirrored = cluster in MIRRORED
        self.has_qnetd = cluster == WITH_QNETD
        self.isolates = cluster.endswith("isolating") or self.mirrored
        self.intent = Intent.of(cluster)
        self.hosts = sorted(self.intent.on)
        self.vm_hosts = [host for host in self.hosts if host != THIRD or not self.intent.third]
        self.events = []
        self.outages = Counter()
        self.stopping = {}
        self.off_since = {}
        self.removed = set()
        self._ends = {}
        self.teller = Teller()
        self.teller.play(_set_up(cluster, timers, timing, options))
        self.world = self.teller.w
        self.world.checker = self.referee = referee(self)
        if self.intent.third:
            self._take_vms_from(THIRD)
        self.teller.play(["boot", "advance 5s"])
        for host in self.vm_hosts:
            disk = self.make_disk(f"v{host}", host)
            self.teller.play([f"vm create v{host} on n{host} memory={VM_GIB}G needs=bridge:vmbr0 {disk}"])
            self.teller.play([f"fault guest-works n{host} v{host} {USED_MIB}"])

    def _take_vms_from(self, host: int) -> None:
        """After `join --vms none`, a node has no hypervisor, and opens no watchdog."""
        vm_world = self.world.vm_world
        vm_world.blind.add(host)
        vm_world.nodes[host].watchdog.timeout_ms = 0

    def make_disk(self, name: str, host: int) -> str:
        """Create the VM's mirror if the cluster has mirrors. Return the word for `vm create`."""
        if not self.mirrored:
            return ""
        self.teller.play([f"mirror n{host} create {name}", "advance 3s"])
        return f"mirrors={name}"

    @property
    def now(self) -> int:
        return self.world.heap.now

    def is_on(self, host: int) -> bool:
        return self.world.machines[host].powered

    def has_daemon(self, host: int) -> bool:
        """Return whether the host is on, and no event keeps its daemon from working."""
        daemon = self.world.daemons.get(host)
        hangs = daemon is not None and daemon.paused
        return self.is_on(host) and host not in self.intent.dead and not hangs

    def is_unattended(self, host: int) -> bool:
        return self.is_on(host) and not self.has_daemon(host)

    def instances(self, host: int) -> dict:
        return self.world.vm_world.nodes[host].hypervisor.instances

    def has_network(self, host: int) -> bool:
        return not (self.outages["switch"] or self.outages[host])

    def has_storage(self, host: int) -> bool:
        return self.has_network(host) and not self.outages["nas"]

    @property
    def busy(self) -> bool:
        """True while an event is in progress, or a host is about to boot."""
        return any(self.outages.values()) or bool(self.stopping) or not all(map(self.is_on, self.intent.on))

    def advance(self, ms: int) -> None:
        for _ in range(ms // TICK_MS):
            self.world.pass_time(TICK_MS)
            self.referee.tick()
            for host in self.hosts:
                self._follow(host)

    def _follow(self, host: int) -> None:
        """End a shutdown when the daemon has exited, and switch a host on that should be on."""
        if host in self.stopping and self.is_unattended(host):
            self.world.daemon_ends(host, Departure.PROCDOWN)  # systemd kills a daemon that hangs
        if host in self.stopping and (host not in self.world.daemons or self.now >= self.stopping[host] + STOP_MS):
            del self.stopping[host]
            self.world.stop_corosync(host)
            self.world.power_off(host)
        if self.is_on(host):
            return
        if self.now >= self.off_since.setdefault(host, self.now) + BOOT_MS and host in self.intent.on:
            del self.off_since[host]
            self.world.power_on(host, daemon=host not in self.intent.dead)

    def begin(self, event: Event) -> None:
        self.world.tell(event.host, f"EVENT {event.what}")
        self.events.append(Begun(self.now, event))
        self.referee.happens(event)
        self.intent = self.intent.after(event)
        match event.what.split("-"):
            case ["shuts", "down"] | ["reboots"]:
                self._shut_down(event.host, reboots=event.what == "reboots")
            case ["dies"]:
                self.world.power_off(event.host)
            case ["drained"]:
                self.teller.play([f"order n{event.host} maintenance n{event.host} drain"])
            case ["removed"]:
                self._remove()
            case ["reinstalled"]:
                self._reinstall(event.host)
            case ["daemon" | "daemons", _]:
                for host in sorted(self.intent.struck_by(event)):
                    self._set_daemon(host)
            case ["disk", "fails"]:
                self.teller.play([f"fault mirror-disk-fails n{event.host}"])
            case ["disk", "repaired"]:
                self.teller.play([f"fault-ends mirror-disk-fails n{event.host}"])
                self._repair(event.host)
            case [thing, "brief"]:
                self._take_away(event.host or thing, BRIEF_MS)
            case [thing, "long"]:
                self._take_away(event.host or thing, self.timers.long_outage * 1000)

    def _repair(self, host: int) -> None:
        """Repeat `mirror repair` until each copy of the host is attached."""
        mirrors = self.world.vm_world.mirrors
        detached = [each.name for each in mirrors.resources.values() if not each.devices[host].attached]
        if detached and host not in mirrors.hardware.disks:
            self.teller.play([f"mirror n{host} repair {name}" for name in detached])
            self.world.heap.after(TRY_MS, partial(self._repair, host))

    def _reinstall(self, host: int) -> None:
        """Switch the host off, and give it an empty state directory. It fetches corosync.conf when it boots."""
        self.stopping.pop(host, None)
        self.world.power_off(host)
        machine = self.world.machines[host]
        machine.memory = type(machine.memory)()

    def _set_daemon(self, host: int) -> None:
        if host in self.intent.dead:
            self.world.daemon_ends(host, Departure.PROCDOWN)
        elif host in self.intent.hung:
            self.world.pause(host)
        else:
            self.world.go_on(host)
            self.world.start_daemon(host)

    def _shut_down(self, host: int, reboots: bool) -> None:
        if not self.is_on(host) or host in self.stopping:
            return
        self.stopping[host] = self.now
        self.world.ask_to_leave(host, host_stops=True, reboots=reboots)

    def _take_away(self, thing: int | str, ms: int) -> None:
        self._rewire(thing, 1)
        self.world.heap.after(ms, partial(self._rewire, thing, -1))

    def end_outages(self) -> None:
        """Bring cables, switch and NAS back before their time."""
        for thing, count in (+self.outages).items():
            self._rewire(thing, -count)

    def _rewire(self, thing: int | str, change: int) -> None:
        """Make ring, public link, storage and heartbeat file of each host follow the outages. Guests always write."""
        self.outages[thing] = max(0, self.outages[thing] + change)
        self.world.totem.cut([host] for host in self.hosts if not self.has_network(host))
        for host in self.hosts:
            self._fault("uplink-lost", host, not self.has_network(host))
            if self.mirrored:
                self._fault("port-down", host, not self.has_network(host), "carrier")
            else:
                self._fault("disk-hangs", host, not self.has_storage(host))
                self._fault("storage-hangs", host, not self.has_storage(host), "writing", "notice=5000")
        if self.mirrored:
            self._fault("mirror-cut", 1, bool(self.outages["link"]))
        if self.has_qnetd:
            self._fault("device-lost", 1, bool(self.outages["nas"]))
        self.world.changed()

    def _fault(self, name: str, host: int, wanted: bool, *words: str) -> None:
        if wanted and (name, host) not in self._ends:
            self._ends[name, host] = ALL_FAULTS[name].strike(self.world, host, words)
        elif not wanted and (name, host) in self._ends:
            self._ends.pop((name, host))()

    def is_left_by_recovery(self, host: int) -> bool:
        """Return whether all other hosts were removed after a recovery, which raises config_version to the Unix time."""
        if self.removed != set(self.hosts) - {host}:
            return False
        return self.world.machines[host].disk.load()[0].id.version > 1_000_000_000

    def _remove(self) -> None:
        """Follow the manual: recover if the cluster lacks the hosts, confirm that they are off, and remove one at a time."""
        members = sorted(self.intent.on - self.intent.removed)
        at = members[0]
        for _ in range(REMOVAL_MS // TRY_MS):
            listed = {entry.id for entry in self.world.machines[at].disk.load()[0].nodes}
            self.removed = set(self.hosts) - listed
            gone = tuple(sorted(listed - set(members)))
            if not gone:
                return
            self.world.vm_world.recover(at, gone)
            for host in gone:
                self.world.vm_world.confirm(at, host)
            self.world.ask(at, RemoveNode(gone[0]))
            self.advance(TRY_MS)


def _set_up(cluster: str, timers: Timers, timing: str, options: str) -> list[str]:
    """Return the commands of a story that make the cluster as `init` and `join` do, with further words for each."""
    hosts = CLUSTERS[cluster]
    if cluster in MIRRORED:
        nodes = "3" if cluster in WITH_THIRD else "2 device=1"
        if cluster == THIRD_IS_MASTER:
            nodes += " priority=40,30,50"
        storage = f"mirrors resync=5s storage-timeout={timers.storage}s"
        return [
            f"nodes {nodes} no-cloud start_grace_ms={timers.start_grace * 1000} {timing}",
            f"vms watchdog=10s isolation=7s boots=never progress memory={HOST_GIB[2]}G {storage} {options}",
        ]
    arbiter = "device=1 lease_ms=7130" if hosts == 2 else ""
    means = {"agents": "agents", "isolating": "isolation=7s"}.get(cluster.partition("-")[2], "")
    storage = f"locks={timers.lock}s storage-timeout={timers.storage}s disk-on-storage"
    return [
        f"nodes {hosts} disk arbiter {arbiter} no-cloud start_grace_ms={timers.start_grace * 1000} {timing}",
        f"vms watchdog={timers.watchdog}s boots=never progress memory={HOST_GIB[hosts]}G {storage} {means} {options}",
    ]
