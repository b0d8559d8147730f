"""Generates short runs that aim at one mechanism: a link fault and a daemon fault hit one node at a critical moment.

A long random run (sim/runs/seeds) spends most of its time on faults that do not meet. An aimed run has a small cluster, brings
one mechanism into its critical phase, and adds only faults that concern this mechanism. The result is an ordinary `Plan`.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import NamedTuple

from corolistener.core.model.config import DiskConfig, Serving
from corolistener.ids import NodeId
from corolistener.sim.corosync.votequorum import QuorumOptions
from corolistener.sim.faults.disk import DISK_FAULTS
from corolistener.sim.faults.duties import DUTY_FAULTS
from corolistener.sim.faults.registry import ALL_FAULTS, Entry
from corolistener.sim.runs.seeds import Plan, with_settings_of_seed
from corolistener.sim.runs.seeds_vms import draw_hold_words
from corolistener.sim.world.options import Options, parse_vm_options
from corolistener.sim.world.storage import NOTICE_MS
from searches import aimed_disarm, aimed_halves, aimed_mirror, aimed_placement, aimed_site

CREATED_MS, BEGIN_MS = 3000, 7000
"""The times at which the VMs are created, and at which the mechanism begins. The cluster is settled by then."""
FAULTS_MS = (30_000, 45_000, 45_000, 80_000)
"""How long the faults may last. The longest time exceeds the deadlines of sim/checkers/progress."""
STORAGE_MS = 110_000
"""The faults of storage and of transfers last longer, because the cluster acts only after their limits."""
LONGER_MS = {
    "storage": STORAGE_MS,
    "convergence": STORAGE_MS,
    "placement": aimed_placement.LONGER_MS,
    "mirror": aimed_mirror.LONGER_MS,
}
GUESTS = (
    *(("150",), ("600",), ("9000",), ("9000", "6000", "40")),
    *(("800", "500", "300"), ("600", "80", "99000"), ("800", "400", "99000"), ("800", "400", "99000")),
)
"""Guests for the fault `guest-works`: idle; large; converging with the throttle, with a longer downtime, or never."""
FENCING = (("watchdog=10s",), ("watchdog=10s",), ("watchdog=10s", "agents"), ("watchdog=off", "agents"))


class Kind(NamedTuple):
    """A kind of cluster. `votes`: what decides between two halves: "two_node", "device", "arbiter" (the disk), or ''."""

    nodes: int
    votes: str = ""
    disk: bool = False


PAIRS = (Kind(2, "two_node"), Kind(2, "device"), Kind(2, "arbiter", disk=True))
HALVES = (*PAIRS, *PAIRS, Kind(2, "two_node", disk=True), Kind(4, "device"), Kind(4, "arbiter", disk=True))
"""The clusters in which a half can go on."""
MAJORITIES = (*[Kind(3)] * 5, *[Kind(3, disk=True)] * 2, Kind(4), Kind(5))
KINDS = (*MAJORITIES, *HALVES)
"""Each aim draws from these, unless its mechanism exists only in the clusters that CLUSTERS has for it."""
CLUSTERS = {
    "halves": tuple(kind for kind in HALVES if kind.votes != "arbiter"),
    "arbiter": tuple(kind for kind in HALVES if kind.votes == "arbiter"),
    "disk": tuple(kind._replace(disk=True) for kind in KINDS),
    "mirror": (*PAIRS, Kind(2, "device"), Kind(3)),
}
WITH_DATABASE = ("service", "duties", "halves", "disk", "arbiter", "recovery", "disarm", "site", "hold")
WITH_ISOLATION = ("site", "site", "site", "site", "storage", "migration", "restart", "disk", "arbiter", "recovery", "disarm")
WITH_STATE = ("migration", "migration", "migration", "restart", "storage", "halves", "arbiter", "site")
"""The aim `belongings` plays one of these, with VMs that have a TPM and a snapshot."""
ARBITER_FAULTS = ("disk-cut", "disk-hangs", "disk-slow", "disk-tears", "disk-late")
LINK_FAULTS = ("cut", "cut", "cut", "cut", "corosync-hangs", "corosync-stopped", "power-off")
LINK_MS = (1500, 4500, 7000, 12_000, 20_000, 26_000, None, None, None)
"""The durations of a link fault: around the token timeout, the lease and the watchdog's deadline, or until all faults end."""
DAEMON_FAULTS = (
    *("daemon-killed", "daemon-killed", "daemon-restarted", "daemon-restarted", "daemon-crashes", "daemon-paused"),
    *("daemon-stays-away", "daemon-stopped-twice"),
)
HANG_MS = (3000, 9000, 16_000, 24_000, 32_000)
DELAYS_MS = (30, 300, 2000, 6000, 12_000, 25_000)
"""A delay is drawn up to one of these bounds, so that races of milliseconds are as likely as races with a deadline."""


@dataclass(frozen=True, slots=True)
class Aim:
    """The random choices of one run. Node 1 is the master, and `victim` is the node that the faults hit."""

    dice: Random
    nodes: Sequence[NodeId]
    victim: NodeId
    device: bool = False

    def delay(self) -> int:
        return self.dice.randint(0, self.dice.choice(DELAYS_MS))

    def other(self) -> NodeId:
        return self.dice.choice([node for node in self.nodes if node != self.victim])

    def fault(self, at: int, name: str, when: str | None = None) -> Entry:
        """Return a fault of the victim with its usual arguments and durations."""
        fault = ALL_FAULTS[name]
        lasts = self.dice.choice(fault.lasts) if fault.lasts else None
        return Entry(at, name, f"n{self.victim}", fault.words(self.dice, self.nodes), lasts, when)

    def link(self, at: int, when: str | None = None) -> Entry:
        return Entry(at, self.dice.choice(LINK_FAULTS), f"n{self.victim}", (), self.dice.choice(LINK_MS), when)

    def hang(self, at: int, node: NodeId, *calls: str) -> Entry:
        """Return a fault that makes these calls of a node hang or fail."""
        return Entry(at, "vm-hangs", f"n{node}", calls, self.dice.choice(HANG_MS))

    def pair(self, at: int, moments: Sequence[str | None], faults: Sequence[str] = DAEMON_FAULTS) -> Iterator[Entry]:
        """Yield a link fault and a daemon fault in either order. The first waits for one of the conditions `moments`."""
        dice = self.dice
        first, second = (at, dice.choice(moments)), (at + self.delay(), dice.choice([None, None, dice.choice(moments)]))
        link, daemon = dice.sample((first, second), 2)
        yield self.link(*link)
        yield self.fault(daemon[0], dice.choice(faults), daemon[1])


def _created(name: str, node: NodeId, at: int = CREATED_MS) -> Entry:
    return Entry(at, "vm-created", f"n{node}", (name,))


def _migration(aim: Aim) -> Iterator[Entry]:
    """A VM moves from or to the victim. A call on either side may be slow, and the migration may outlive a cut of the ring."""
    dice = aim.dice
    source, target = dice.sample((aim.victim, aim.other()), 2)
    yield _created("v1", source)
    if dice.random() < 0.7:
        yield Entry(0, "migration-network", "n1")
    if dice.random() < 0.4:
        yield aim.hang(
            BEGIN_MS + dice.choice((0, 0, 1000)), source, dice.choice(("vm-migrate", "vm-migrate-both", "vm-last-answer"))
        )
    if dice.random() < 0.3:
        yield aim.hang(BEGIN_MS, dice.choice((source, target)), dice.choice(("vm-resume", "vm-suspend", "vm-stop", "vm-mark")))
    if dice.random() < 0.2:
        yield Entry(BEGIN_MS - dice.choice((50, 500)), "user-suspends", f"n{source}", ("v1",))
    yield Entry(BEGIN_MS, "operator-moves", "n1", ("v1", f"n{target}", dice.choice(("live",) * 5 + ("cold",))))
    yield from aim.pair(BEGIN_MS + dice.choice((0, 0, aim.delay() // 3)), (None, "vm-leaving", "vm-half-here", "vm-coming"))


def _virsh(aim: Aim) -> Iterator[Entry]:
    """Like `_migration`, but a user begins it, and may try again or cancel it."""
    dice = aim.dice
    for entry in _migration(aim):
        yield _by_virsh(entry, entry.words[1]) if entry.fault == "operator-moves" else entry
    for _ in range(dice.choice((0, 1, 2))):
        name = dice.choice(("user-migrates", "user-migrates", "operator-cancels", "vm-crashes"))
        yield Entry(BEGIN_MS + aim.delay(), name, f"n{dice.choice(aim.nodes)}", ("v1",))


def _by_virsh(move: Entry, to: str) -> Entry:
    return replace(move, fault="user-migrates", target=to, words=move.words[:1])


def _outside(aim: Aim) -> Iterator[Entry]:
    """A user migrates a VM of the victim out of the cluster, while operators move, stop or start it."""
    dice = aim.dice
    at = BEGIN_MS + dice.choice((0, aim.delay() // 3))
    lasts = str(dice.choice((300, 1500, 4000, 12_000)))
    yield _created("v1", aim.victim)
    yield Entry(at, "user-emigrates", f"n{aim.victim}", ("v1", lasts, dice.choice(("ends", "ends", "hands-over", "fails"))))
    other = f"n{aim.other()}"
    orders = (("moves", other, "live"), ("moves", other, "cold"), ("stops",), ("restarts",), ("starts", "n0"))
    for _ in range(dice.choice((0, 1, 2))):
        verb, *words = dice.choice(orders)
        yield Entry(BEGIN_MS + aim.delay(), f"operator-{verb}", other, ("v1", *words))
    yield from aim.pair(BEGIN_MS + aim.delay(), (None,))


def _revert(aim: Aim) -> Iterator[Entry]:
    """A user reverts a VM of the victim to a snapshot. Its new label may be late, and an operator may move it meanwhile."""
    dice = aim.dice
    yield _created("v1", aim.victim)
    yield Entry(BEGIN_MS, "vm-reverted", f"n{aim.victim}", ("v1",))
    if dice.random() < 0.3:
        yield aim.hang(BEGIN_MS, aim.victim, dice.choice(("vm-mark", "vm-suspend", "vm-stop")))
    if dice.random() < 0.3:
        yield Entry(BEGIN_MS + aim.delay(), "operator-moves", "n1", ("v1", f"n{aim.other()}", dice.choice(("live", "cold"))))
    yield from aim.pair(BEGIN_MS + aim.delay(), (None,))


def _wishes(aim: Aim) -> Iterator[Entry]:
    """Operators stop, start, restart and relocate a VM of the victim, which may be paused."""
    dice = aim.dice
    other = f"n{aim.other()}"
    orders = (("stops",), ("stops",), ("restarts",), ("starts", "n0"), ("starts", other), ("moves", other, "cold"))
    yield _created("v1", aim.victim)
    if dice.random() < 0.4:
        yield Entry(BEGIN_MS - 500, "user-suspends", f"n{aim.victim}", ("v1",))
    if dice.random() < 0.3:
        yield aim.hang(BEGIN_MS, aim.victim, dice.choice(("vm-resume", "vm-mark", "vm-stop", "vm-start")))
    for _ in range(dice.randint(1, 4)):
        verb, *words = dice.choice(orders)
        yield Entry(BEGIN_MS + aim.delay(), f"operator-{verb}", f"n{dice.choice(aim.nodes)}", ("v1", *words))
    yield from aim.pair(BEGIN_MS + aim.delay(), (None,))


def _convergence(aim: Aim) -> Iterator[Entry]:
    """The victim is drained. Its guests may be large or too busy, transfers stall or hang, and an operator cancels."""
    dice, node, names = aim.dice, f"n{aim.victim}", ("v1", "v2", "v3")[: aim.dice.randint(1, 3)]
    for name in names:
        yield _created(name, aim.victim)
        yield Entry(0, "guest-works", node, (name, *dice.choice(GUESTS)))
    if dice.random() < 0.5:
        yield Entry(0, "migration-network", "n1")
    moved = Entry(BEGIN_MS, "operator-moves", "n1", ("v1", "n0", "live"))
    yield dice.choice((moved, *[Entry(BEGIN_MS, "operator-drains", node, ("drain",))] * 2))
    if dice.random() < 0.5:
        call, lasts = dice.choice(("vm-transfer", "vm-transfer", "vm-migrate", "vm-steer")), dice.choice((20_000, 70_000, None))
        yield Entry(BEGIN_MS + aim.delay() // 3, "vm-hangs", node, (call,), lasts)
    at = BEGIN_MS + dice.choice((0, 0, 60_000)) + aim.delay()  # an abort is due after a minute
    if dice.random() < 0.5:
        yield Entry(at, "operator-cancels", f"n{dice.choice(aim.nodes)}", (dice.choice(names),))
    for _ in range(dice.choice((0, 1, 1, 2))):
        name = dice.choice(("daemon-killed", "daemon-restarted", "daemon-paused", "hypervisor-stopped", "power-off", "cut"))
        entry = aim.fault(at + dice.choice((-1, 1, 1)) * min(aim.delay() // 4, at - BEGIN_MS), name)
        yield replace(entry, target=dice.choice((node, node, f"master|{node}", f"n{aim.other()}")))


def _adoption(aim: Aim) -> Iterator[Entry]:
    """A user creates a VM on the victim, which may be unable to store the VM's row or label."""
    dice, node = aim.dice, f"n{aim.victim}"
    if dice.random() < 0.7:
        yield aim.hang(BEGIN_MS - 100, aim.victim, *dice.choice((("store",), ("vm-mark",), ("store", "vm-mark"))))
    if dice.random() < 0.3:
        yield Entry(BEGIN_MS - 100, "memory-full", node, (), dice.choice(HANG_MS))
    yield _created("v1", aim.victim, BEGIN_MS)
    yield from aim.pair(BEGIN_MS + dice.choice((0, aim.delay())), (None, None, "entries-on-the-wire", "recording"))
    if dice.random() < 0.5:
        yield Entry(BEGIN_MS + aim.delay(), "vm-hidden", node, ("v1",))


def _restart(aim: Aim) -> Iterator[Entry]:
    """The victim is cut off with its VM, and its daemon is restarted. It may have returned briefly, and begun to resume."""
    dice, now = aim.dice, BEGIN_MS
    yield _created("v1", aim.victim)
    if dice.random() < 0.5:
        yield Entry(now, "cut", f"n{aim.victim}", (), 6000)
        now += 6000
        yield aim.hang(now - 100, aim.victim, "vm-resume")
        now += dice.randint(0, 3000)
    yield Entry(now, "cut", f"n{aim.victim}", (), dice.choice(LINK_MS[3:]))
    for _ in range(dice.choice((1, 1, 2, 3))):
        now += aim.delay()
        yield aim.fault(now, dice.choice(DAEMON_FAULTS), dice.choice((None, None, None, "vm-going")))
    if dice.random() < 0.4:
        yield aim.hang(
            BEGIN_MS + aim.delay(), aim.victim, dice.choice(("vm-suspend", "vm-suspend-fails", "vm-stop", "vm-mark"))
        )


def _service(aim: Aim) -> Iterator[Entry]:
    """The victim is the master or becomes master. Its service may be slow to stop, and a kill may fail."""
    dice = aim.dice
    if aim.victim != 1 or dice.random() < 0.3:
        heir = aim.victim if aim.victim != 1 else aim.other()
        yield Entry(BEGIN_MS, "operator", "n1", ("edit", f"n{heir}", "90"))
    if dice.random() < 0.6:
        yield aim.fault(BEGIN_MS - 1000, dice.choice(("service-stops-slowly", "service-stops-slowly", "service-not-killable")))
    if dice.random() < 0.4:
        yield aim.fault(BEGIN_MS, "kills-fail")
    moments = (None, None, None, "service-starting", "service-stopping", "no-service-yet", "lease-ending")
    yield from aim.pair(BEGIN_MS + dice.choice((0, aim.delay())), moments, (*DAEMON_FAULTS, "poisoned"))
    if dice.random() < 0.4:  # drawn last, so that the other faults of a seed stay the same
        yield from _ailing(aim, dice.randint(1, 2))


def _duties(aim: Aim) -> Iterator[Entry]:
    """Duties fail on living nodes. The master's daemon may be restarted meanwhile."""
    yield from _ailing(aim, aim.dice.choice((1, 2, 3, 5)))
    if aim.dice.random() < 0.3:
        yield aim.fault(BEGIN_MS + aim.delay(), aim.dice.choice(("daemon-killed", "daemon-restarted", "daemon-paused")))


def _ailing(aim: Aim, count: int) -> Iterator[Entry]:
    """Yield faults of duties. Each hits the victim, another node, or all nodes, so that no node can do better."""
    dice = aim.dice
    for name in dice.choices(list(DUTY_FAULTS), [fault.weight for fault in DUTY_FAULTS.values()], k=count):
        if name == "custom-hook":  # the nodes of a cluster have the same hook, from the start
            first = aim.fault(0, name)
            yield from (replace(first, target=f"n{node}") for node in aim.nodes)
            continue
        entry = aim.fault(BEGIN_MS + aim.delay(), name)
        for node in dice.choice(([aim.victim], [aim.victim], [aim.other()], aim.nodes)):
            yield replace(entry, target=f"n{node}")


def _database(aim: Aim) -> Iterator[Entry]:
    """A client writes, while servers, their links and whole nodes fail one after another. Often the master is hit."""
    dice, now = aim.dice, BEGIN_MS
    for _ in range(dice.randint(2, 7)):
        now += aim.delay() // 2
        name = dice.choice(("server-crashes", "server-broken", "server-cut", "server-cut", "power-off", "power-off", "cut"))
        name = dice.choice((name,) * 6 + ("all-start-anew", "daemon-killed"))
        node = f"n{dice.choice(aim.nodes)}"
        yield replace(aim.fault(now, name), target=dice.choice((node, f"master|{node}")))


def _halves(aim: Aim) -> Iterator[Entry]:
    """Each half has a VM. The halves are lost in turn, by faults of tests/searches/aimed_halves.py."""
    yield from (_created("v1", aim.nodes[0]), _created("v2", aim.nodes[-1]))
    yield from aimed_halves.losses(aim.dice, aim.nodes, aim.device, BEGIN_MS, BEGIN_MS + max(FAULTS_MS))


def _arbiter(aim: Aim) -> Iterator[Entry]:
    """As `_halves`, but the heartbeat disk decides. It fails, and so do nodes, while a claim is being written."""
    dice = aim.dice
    yield from _halves(replace(aim, device=False))
    for _ in range(dice.randint(0, 8)):
        name = dice.choice((*ARBITER_FAULTS, *ARBITER_FAULTS, "daemon-killed", "daemon-killed", "daemon-paused", "power-off"))
        when = dice.choice((None, "bidding", "marking", "marking", "erasing"))
        entry = aim.fault(BEGIN_MS + dice.randint(0, max(FAULTS_MS) // 2), name, when)
        yield replace(entry, target=f"n{dice.choice(aim.nodes)}")


def _disk(aim: Aim) -> Iterator[Entry]:
    """The victim is cut off again and again, while its daemon, its hypervisor, the disk or the master fail."""
    dice, now = aim.dice, BEGIN_MS
    if dice.random() < 0.3:
        yield from dice.choice((_migration, _adoption, _restart, _service))(aim)
    yield _created("v2", aim.victim)
    for _ in range(dice.randint(1, 3)):
        link = aim.link(now)
        yield link
        for name in dice.choices(list(DISK_FAULTS), [each.weight for each in DISK_FAULTS.values()], k=dice.randint(0, 2)):
            entry = aim.fault(now + dice.choice((0, aim.delay())), name, dice.choice((None, None, "disk-promised")))
            yield replace(entry, target=f"n{dice.choice((aim.victim, aim.victim, aim.other()))}")
        if dice.random() < 0.5:
            name = dice.choice((*DAEMON_FAULTS, "power-off"))
            entry = aim.fault(now + aim.delay() // 2, name, dice.choice((None, "disk-promised", "disk-answered")))
            yield replace(entry, target=dice.choice((entry.target, entry.target, f"master|{entry.target}")))
        if dice.random() < 0.25:
            yield aim.hang(now, aim.victim, dice.choice(("vm-suspend", "vm-stop", "vm-stop-fails")))
        if dice.random() < 0.2:
            yield from (Entry(now + aim.delay(), "cut", f"n{node}", (), dice.choice(LINK_MS[1:6])) for node in aim.nodes[1:])
        now += (link.lasts or 0) + dice.choice((1000, 4000))
        yield Entry(now, "operator-moves", "n1", ("v2", f"n{aim.victim}", "cold"))
        now += dice.choice((500, 5000))


def _storage(aim: Aim) -> Iterator[Entry]:
    """The storage fails for the victim, for two nodes or for all. Each node notices that, and its end, at another time."""
    dice = aim.dice
    for number, node in enumerate((aim.victim, aim.victim, aim.other()), 1):
        yield _created(f"v{number}", node)
    yield Entry(CREATED_MS, "vm-created", f"n{aim.victim}", ("v4", "storage=other"))
    name = dice.choice(("storage-hangs",) * 3 + ("storage-fails", "storage-unmounted"))
    lasts, hit = (
        dice.choice((None, None, 20_000, 45_000, 70_000)),
        dice.choice(([aim.victim], [aim.victim, aim.other()], aim.nodes)),
    )
    for node in hit:
        words = (*["writing"] * (dice.random() < 0.7), f"notice={dice.randint(0, NOTICE_MS)}")
        yield Entry(BEGIN_MS + dice.randint(0, 1000), name, f"n{node}", words, lasts and lasts + dice.randint(0, 15_000))
    at = BEGIN_MS + NOTICE_MS + 1000 + dice.randint(0, 80_000)
    match dice.choice(("", "", "link", "daemon", "order")):
        case "link":
            yield replace(aim.link(at), target=f"n{dice.choice((aim.victim, aim.other()))}")
        case "daemon":
            fault = aim.fault(at, dice.choice(("daemon-killed", "daemon-restarted", "daemon-paused")))
            yield replace(fault, target=f"n{dice.choice((aim.victim, aim.other()))}")
        case "order":
            yield Entry(at, "operator-moves", "n1", ("v1", "n0", "cold"))
        case _:
            pass
    if dice.random() < 0.4:
        yield Entry(BEGIN_MS + 1000 + dice.randint(0, 30_000), "vm-crashes", f"n{aim.victim}", ("v1",))


def _recovery(aim: Aim) -> Iterator[Entry]:
    """Half of the nodes or more are gone, perhaps after they went on alone. An operator recovers the victim's part.

    That part has faults meanwhile, but not once the named nodes could form a majority: they must reach it when they return.
    """
    dice, now = aim.dice, BEGIN_MS
    others = dice.sample([node for node in aim.nodes if node != aim.victim], len(aim.nodes) - 1)
    named = others[: dice.randint((len(aim.nodes) + 1) // 2, len(others))]
    yield from (_created("v1", aim.victim), _created("v2", named[0]))
    if dice.random() < 0.5:
        apart_ms = dice.choice((4500, 12_000, 26_000))
        yield Entry(now, "cut", f"n{named[0]}", tuple(f"n{node}" for node in named[1:]), apart_ms + 100)
        now += apart_ms
    if aim.device and dice.random() < 0.7:
        yield Entry(now, "device-lost", "n1", (), dice.choice((20_000, None)))
    yield Entry(now, "majority-lost", f"n{aim.victim}", tuple(f"n{node}" for node in named))
    for _ in range(dice.choice((0, 1, 2))):
        name = dice.choice(("daemon-killed", "daemon-restarted", "daemon-crashes", "power-off", "corosync-stopped"))
        yield aim.fault(now + 8000 + aim.delay() // 2, name, dice.choice((None, "recording")))
    now += 22_000
    for node in named:
        now += dice.choice((0, 0, aim.delay()))
        yield Entry(now, "named-returns", f"n{node}")
        if dice.random() < 0.5:
            name, when = dice.choice(("daemon-killed", "daemon-crashes", "cut")), dice.choice((None, "recording"))
            yield replace(
                aim.fault(now + aim.delay() // 4, "daemon-killed" if len(named) > 2 else name, when), target=f"n{node}"
            )


def _disarm(aim: Aim) -> Iterator[Entry]:
    """An operator disarms and arms the cluster at bad moments (tests/searches/aimed_disarm.py)."""
    yield from (_created("v1", aim.victim), _created("v2", aim.other()))
    yield from aimed_disarm.orders(aim.dice, aim.nodes, BEGIN_MS + 2000, BEGIN_MS + max(FAULTS_MS))


def _hold(aim: Aim) -> Iterator[Entry]:
    """Some or all daemons are away for long. Meanwhile votes are handed back, and links, hosts and keepers fail."""
    dice = aim.dice
    for node in aim.nodes:
        yield _created(f"v{node}", node)
    for node in dice.choice(([aim.victim], [aim.victim], [aim.victim, aim.other()], aim.nodes)):
        name = dice.choice(("daemon-killed", "daemon-stays-away", "daemon-paused"))
        lasts = dice.choice((12_000, 30_000, 50_000, None))
        yield replace(aim.fault(BEGIN_MS + aim.delay() // 4, name), target=f"n{node}", lasts=lasts)
    now = BEGIN_MS
    for _ in range(dice.randint(0, 4)):
        now += aim.delay()
        node = dice.choice(aim.nodes)
        other = aim.fault(now, dice.choice(("daemon-stopped", "daemon-stopped", "daemon-restarted", "poisoned")))
        entry = dice.choice((aim.link(now), aim.link(now), other, other, aim.hang(now, node, "hold")))
        yield replace(entry, target=f"n{node}")


AIMS: dict[str, Callable[[Aim], Iterator[Entry]]] = {
    "migration": _migration,
    "adoption": _adoption,
    "restart": _restart,
    "service": _service,
    "duties": _duties,
    "database": _database,
    "storage": _storage,
    "disk": _disk,
    "halves": _halves,
    "arbiter": _arbiter,
    "recovery": _recovery,
    "disarm": _disarm,
    "hold": _hold,
    "convergence": _convergence,
    "placement": lambda aim: aimed_placement.entries(aim.dice, aim.nodes, CREATED_MS, BEGIN_MS),
    "belongings": _migration,
    "isolation": _storage,
    "site": lambda aim: aimed_site.entries(aim.dice, aim.nodes, CREATED_MS, BEGIN_MS),
    "revert": _revert,
    "wishes": _wishes,
    "mirror": lambda aim: aimed_mirror.entries(aim.dice, aim.nodes),
    "virsh": _virsh,
    "outside": _outside,
}
"""The generators, by the name that `scripts/sim --aim` takes."""


def _settings(name: str, dice: Random) -> tuple[str, ...]:
    """Return the words of the story command `vms` that only this generator uses."""
    if name == "placement":
        return aimed_placement.settings(dice)
    if name == "site":
        return aimed_site.settings(dice)
    if name == "outside":
        return ("progress",)
    if name == "virsh":
        return ("progress", "locks", *dice.choice(((), (), ("state",))))
    if name == "mirror":
        return aimed_mirror.settings(dice)
    return ("storage-timeout=30s", "two-storages") if name == "storage" else ("progress",) * (name == "convergence")


def _leaks(dice: Random, entries: Sequence[Entry]) -> Iterator[Entry]:
    """In half of the runs that take a node's storage, a block leaks: from the beginning, or after it has held for a while."""
    outages = [each for each in entries if each.fault in ("port-down", "storage-hangs")]
    if not outages or dice.random() < 0.5:
        return
    outage = dice.choice(outages)
    lasts = dice.choice((None, None, 300, 4000, 20_000))
    if dice.random() < 0.2:
        yield Entry(outage.at, "block-leaks", outage.target, (), lasts)
    else:
        yield Entry(outage.at + dice.randint(0, outage.lasts or 40_000), "block-leaks", "it", (), lasts, "isolated")


def _options(name: str, dice: Random, kind: Kind, words: Sequence[str]) -> Options:
    """Return the options of a cluster of this kind. `words` are those of the story command `vms`."""
    database = name in WITH_DATABASE and dice.random() < 0.4
    commits = dice.choice((0, 1, 1, 1)) if name == "database" else None
    database = database or commits is not None
    options = Options(database=database, vms=parse_vm_options(words), serving=Serving(promotes=database), commits=commits)
    options.two_node = kind.votes == "two_node"
    options.quorum = QuorumOptions(device=int(kind.votes in ("device", "arbiter")), arbiter=kind.votes == "arbiter")
    if kind.votes == "arbiter":
        options.disk = DiskConfig(arbiter=True, prefer=dice.choice(("master", "lowest", "2")))
        options.timing = replace(options.timing, lease_ms=dice.choice((5130, 7130)))
    elif kind.disk:
        options.disk = DiskConfig()
    return options


def draw(name: str, seed: int) -> Plan:
    """Generate the run of this seed for the generator `name`."""
    dice = Random(f"{name} {seed}")
    state = name == "belongings"
    if state:
        name = dice.choice(WITH_STATE)
    isolates = name == "isolation"
    if isolates:
        name = dice.choice(WITH_ISOLATION)
    kind = dice.choice(CLUSTERS.get(name, KINDS))
    nodes = [NodeId(number) for number in range(1, kind.nodes + 1)]
    victim = dice.choice([nodes[0]] * 4 * (name in ("service", "duties")) + nodes)
    fencing = (*FENCING, *[("watchdog=off",)] * 4) if name == "disk" else FENCING
    words = (*dice.choice(fencing), f"boots={dice.choice(('5s', '20s', 'never'))}", *["locks"] * (dice.random() < 0.4))
    words += _settings(name, dice)
    if state:
        words += ("state",)
    if name == "storage" and "locks" in words:
        words += ((), ("locks=90s",), ("locks=90s", "release"), ("locks=never", "release"))[seed % 4]
    if isolates:
        words += ("watchdog=30s", "isolation=10s", "locks=90s")
    if name != "hold":
        words += draw_hold_words(seed)
    options = _options(name, dice, kind, words)
    aim = Aim(dice, nodes, victim, kind.votes == "device")
    entries = [*[Entry(0, "events-late", "n1")] * (dice.random() < 0.4), *AIMS[name](aim)]
    if isolates:
        entries = [
            replace(each, words=(*each.words, "storage", "writing")) if each.fault == "port-down" else each for each in entries
        ]
        entries += _leaks(Random(f"leaks {seed}"), entries)
    if name == "site":
        ends = aimed_site.end_of(entries) + min(FAULTS_MS)
    else:
        ends = BEGIN_MS + dice.choice(FAULTS_MS) + LONGER_MS.get(name, 0)
    plan = Plan(
        seed=seed,
        options=options,
        priorities=tuple(60 - 10 * node for node in nodes),
        replication=("on",) * len(nodes),
        quorum_first=dice.random() < 0.3,
        boots=tuple((0, node) for node in nodes),
        weights=(),
        entries=tuple(each for each in entries if each.at < ends),
        ends=ends,
        vms=words,
    )
    return with_settings_of_seed(plan)
