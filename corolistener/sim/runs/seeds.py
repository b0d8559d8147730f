"""Generates a whole random run from one seed: a cluster, its timing and a list of faults. At the end of the run all faults are
cleared, and the cluster must settle.

The plan is complete before the run begins, and the simulation uses a separate random generator. So removing faults from a plan
does not change the rest of the plan. `shrink` depends on this property.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from random import Random

from corolistener.core.model.config import DiskConfig, OnTakeover, Serving, Timing
from corolistener.core.protocol.events import DeviceCame
from corolistener.ids import NodeId
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers import checker
from corolistener.sim.checkers.twins import forecast
from corolistener.sim.corosync.votequorum import QuorumOptions
from corolistener.sim.faults import daemon, database, duties, mirrors, nodelist, service, votes
from corolistener.sim.faults.conditions import CONDITIONS
from corolistener.sim.faults.fault import Fault
from corolistener.sim.faults.identity import IDENTITY_FAULTS
from corolistener.sim.faults.nodelist import draw_nodelist_changes
from corolistener.sim.faults.processes import draw_process_faults
from corolistener.sim.faults.registry import (
    ALL_FAULTS,
    CONDITIONS_WITH_VMS,
    EXTRA_FAULTS,
    FAULTS,
    FAULTS_WITH_VMS,
    IT,
    MASTER,
    Entry,
    parse_fault_entry,
    schedule_fault,
)
from corolistener.sim.faults.user import draw_extra_faults
from corolistener.sim.machine.vm_jobs import LINK
from corolistener.sim.runs import cluster
from corolistener.sim.runs.episodes import draw_episodes
from corolistener.sim.runs.seeds_defaults import default_options, default_vm_words, uses_default_settings
from corolistener.sim.runs.seeds_vms import draw_disk_faults, draw_hold_words, draw_vms
from corolistener.sim.runs.seeds_votes import draw_quorum_setup, may_stay_off
from corolistener.sim.world import accounts, corosync_lane
from corolistener.sim.world.options import Options, parse_vm_options
from corolistener.sim.world.world import Predicate, World

NODES_LEAST = 2
NODES_MOST = 9
FAULTS_MS = 60_000
HEALED_MS = 150_000
STEADY_MS = 6_000
CREATING_MS = 6_000
LONGER = 0.25
"""In runs with VMs, this fraction of the faults lasts five times as long as usual. Otherwise few faults would outlast the
timeouts for lost nodes, which are longer than the other timeouts."""
PAUSES_MS = (0, 1, 2, 20, 150, 300, 1000, 2500, 4000, 9000)
PACES = (1, 1, 4, 12, 12)
"""Multipliers for the interval between faults in runs with VMs. Longer intervals let slow operations finish."""
SHARES = (0.8, 0.8, 0.4, 0.15, 0.07)
"""Each run enables only a fraction of all fault kinds (swarm testing), and picks that fraction from these values. Some bugs
appear only if the same kind of fault occurs three times in a row. That is unlikely with all seventy kinds enabled, but likely
with only a few."""
TIMINGS = ((500, 5130), (500, 5130), (500, 5130), (200, 3000), (1000, 8000))
"""Pairs of heartbeat_ms and lease_ms that the settings allow."""
RECONCILE_MS = (90_000, 15_000, 5000, 1000)
START_GRACE_MS = (60_000, 20_000, 20_000, 5000)
CONDITIONAL = 0.25
INSTALLED = 0.1
"""The fraction of runs in which the daemons are installed on nodes that already run VMs."""
GOES_BACK = "store-goes-back"
"""The name of the fault that rolls a ledger file back.

The fault is not used if nodes stay off, if the nodelist changes, or if votes are unequal. In such runs, one rollback may leave
no majority of intact disks. The cluster would then correctly wait for an operator.
"""
IDENTITIES = 0.35
"""The fraction of runs in which users and administrators change the identity of VMs."""
OUTAGES = ("", "", "power-off", "cut")
"""The last fault of a run. The other faults are so frequent that few of them outlast the deadline of a takeover."""
NOTICED_MS = 6000
OUTAGE_MS = 300_000


@dataclass(frozen=True, slots=True)
class Plan:
    """A generated run. `weights`: the relative probabilities of its faults. `boots`: when each node is powered on, in ms."""

    seed: int
    options: Options
    priorities: tuple[int | None, ...]
    replication: tuple[str, ...]
    quorum_first: bool
    boots: tuple[tuple[int, NodeId], ...]
    weights: tuple[tuple[str, int], ...]
    entries: tuple[Entry, ...]
    ends: int
    """The simulated time at which all faults are cleared, in ms."""
    vms: tuple[str, ...] = ()
    """The arguments of the story command `vms`; empty if the run has no VMs."""
    absent: tuple[NodeId, ...] = ()
    """Nodes that stay off at the end of the run. Their VMs must run elsewhere."""
    later: tuple[NodeId, ...] = ()
    """Nodes that are missing from the initial corosync.conf and are added during the run."""
    outage: str = ""
    """The fault that hits the master after the cluster has settled, and never ends; '' if the run ends without one."""
    loses: bool = False
    """True if the run ends with a loss that `plan` says is tolerated, instead of the repair of all faults."""

    def summary_lines(self) -> list[str]:
        """Return lines of text that describe the plan without its faults."""
        then = "nodes are lost" if self.loses else "all heals"
        return [
            f"seed {self.seed}: {len(self.priorities)} nodes, {len(self.entries)} faults until {self.ends} ms, then {then}",
            *self._setup_commands(),
            *(["weights " + " ".join(f"{name}={weight}" for name, weight in self.weights)] if self.weights else []),
        ]

    def format_as_story(self, reason: str) -> str:
        """Return the same run as a story for `corolistener simulate FILE`."""
        absent = "".join(f" n{node}" for node in self.absent)
        ends = [f"until {self.ends}ms"]
        ends += [f"lose-as-planned {self.seed}"] if self.loses else [f"heal-everything{absent}", f"settle-for-good{absent}"]
        if self.outage:
            ends += [f"outage {self.outage}"]
        return "\n".join(
            [*(f"# {line}" for line in reason.splitlines()), "", *self._setup_commands(), *map(str, self.entries), *ends, ""]
        )

    def _setup_commands(self) -> list[str]:
        o = self.options
        changed = [field for field in fields(Timing) if getattr(o.timing, field.name) != field.default]
        words = [
            "priority=" + ",".join("-" if priority is None else str(priority) for priority in self.priorities),
            "replication=" + ",".join(self.replication),
            f"seed={self.seed}",
            *(f"{field.name}={getattr(o.timing, field.name)}" for field in changed),
            *(["keep"] if o.on_takeover is OnTakeover.KEEP else []),
            *["database"] * o.database,
            *["postgresql"] * o.serving.promotes,
            *([f"commits={o.commits}"] if o.commits is not None else []),
            *["manager"] * o.serving.relocates,
            *["told"] * o.serving.told,
            *["two_node"] * o.two_node,
            *([f"repeats={o.repeats}"] if o.repeats else []),
            *(["disk"] if o.disk is not None else []),
            *(["arbiter", f"prefer={o.disk.prefer}"] if o.disk is not None and o.disk.arbiter else []),
            *o.quorum.story_arguments(),
            *([f"later={','.join(f'n{node}' for node in self.later)}"] if self.later else []),
        ]
        return [
            f"nodes {len(self.priorities)} {' '.join(words)}",
            *([f"vms {' '.join(self.vms)}"] if self.vms else []),
            *["quorum-first"] * self.quorum_first,
            *(f"power-at {when}ms n{node}" for when, node in self.boots),
        ]


def draw_plan(seed: int, nodes: tuple[int, int] = (NODES_LEAST, 5), faults_ms: int = FAULTS_MS, vms: int = 0) -> Plan:
    """Generate a run from a seed, with at most `vms` VMs. `nodes` is the minimum and maximum node count, within 2 to 9."""
    dice = Random(seed)
    count = dice.randint(*nodes)
    options = _draw_cluster_options(dice, count)
    priorities = tuple(dice.choice((None, 10, 20, 30, 40, 50)) for _ in range(count))
    replication = tuple(dice.choice(("on", "on", "off", "-")) for _ in range(count))
    names = [NodeId(number) for number in range(1, count + 1)]
    boots, now = _draw_boot_times(dice, names)
    now_first = now
    faults = FAULTS_WITH_VMS if vms else FAULTS
    weights = _draw_fault_weights(dice, faults)
    quorum_first = dice.random() < 0.3
    ends = now + faults_ms
    entries: list[Entry] = []
    conditions = CONDITIONS
    words = tuple[str, ...]()
    absent = tuple[NodeId, ...]()
    pace = 1
    if vms:
        drawn = draw_vms(dice, vms, names, now, ends)
        entries += drawn.created
        now = now + CREATING_MS
        ends = ends + CREATING_MS
        words = drawn.words
        conditions = CONDITIONS_WITH_VMS
        absent = drawn.absent
        pace = dice.choice(PACES)
        entries += draw_episodes(dice, names, now, ends, drawn.excluded)
        words += draw_hold_words(seed)
        options.vms = parse_vm_options(words)
        options.serving = Serving(promotes=options.database)  # database promotion needs proofs, which require VMs
        weights = _zero_excluded_weights(weights, drawn.excluded)
    while now < ends:
        fault = _draw_fault_entry(dice, now, weights, names, conditions)
        entries.append(_maybe_lengthen_fault(dice, fault) if vms else fault)
        now += dice.choice(PAUSES_MS) * pace
    if not options.two_node:
        options.quorum, more = draw_quorum_setup(seed, names, now_first, ends)
        entries += more
        absent = absent if may_stay_off(options.quorum, names, absent) else ()
    if vms:  # these values are drawn last, so that existing seeds still produce the same earlier values
        reconcile_ms = dice.choice(RECONCILE_MS)
        options.timing = replace(options.timing, reconcile_ms=reconcile_ms, start_grace_ms=dice.choice(START_GRACE_MS))
        if dice.random() < INSTALLED:
            entries += _draw_installation(dice, seed, boots, entries, now, drawn.excluded)
        if dice.random() < IDENTITIES:
            entries += _draw_identity_faults(dice, names, ends - faults_ms, ends, drawn.excluded)
        entries += [Entry(*each) for each in draw_extra_faults(EXTRA_FAULTS, seed, names, ends - faults_ms, ends)]
    entries += [Entry(*each) for each in draw_process_faults(seed, names, now_first, ends, "suspend" in " ".join(words))]
    plan = Plan(
        seed, options, priorities, replication, quorum_first, tuple(boots), weights, tuple(entries), ends, words, absent
    )
    plan = _with_staying_replica(_with_drawn_disk(_with_nodelist_changes(plan, names, now_first), names, now_first), names)
    return with_settings_of_seed(replace(plan, outage=Random(f"outage {seed}").choice(OUTAGES)))


def with_settings_of_seed(plan: Plan) -> Plan:
    """Return the run with the default settings if its seed has them, and otherwise as it is."""
    return with_defaults(plan) if uses_default_settings(plan.seed) else plan


def with_defaults(plan: Plan) -> Plan:
    """Return the same cluster and faults with the default settings."""
    words = default_vm_words(plan.vms)
    return replace(plan, options=default_options(plan.options, words), vms=words)


def _draw_cluster_options(dice: Random, count: int) -> Options:
    """Generate the basic options of a cluster with `count` nodes."""
    heartbeat_ms, lease_ms = dice.choice(TIMINGS)
    restart_ms = dice.choice((5000, 5000, 3000))
    return Options(
        timing=Timing(heartbeat_ms=heartbeat_ms, lease_ms=lease_ms, restart_ms=restart_ms),
        on_takeover=dice.choice((OnTakeover.SWAP, OnTakeover.SWAP, OnTakeover.SWAP, OnTakeover.KEEP)),
        database=dice.random() < 0.3,
        two_node=count == 2 and dice.random() < 0.5,
    )


def _draw_boot_times(dice: Random, nodes: list[NodeId]) -> tuple[list[tuple[int, NodeId]], int]:
    """Return when each node is powered on, and the time at which faults may begin."""
    boots = []
    now = 0
    for node in dice.sample(nodes, len(nodes)):
        boots.append((now, node))
        now += dice.choice((0, 0, 10, 700, 5000))
    return boots, now + dice.choice((50, 500, 4000, 12_000))


def _zero_excluded_weights(weights: tuple[tuple[str, int], ...], excluded: frozenset[str]) -> tuple[tuple[str, int], ...]:
    """Set the weights of the excluded faults to 0. If no fault remains, use only `cut`."""
    left = tuple((name, 0 if name in excluded else weight) for name, weight in weights)
    return left if any(weight for _, weight in left) else (("cut", 1),)


def _maybe_lengthen_fault(dice: Random, entry: Entry) -> Entry:
    """Make the fault last five times as long, with the probability LONGER."""
    return replace(entry, lasts=entry.lasts * 5) if entry.lasts is not None and dice.random() < LONGER else entry


def _with_drawn_disk(plan: Plan, nodes: list[NodeId], now: int) -> Plan:
    faults = draw_disk_faults(plan.seed, nodes, now, plan.ends) if plan.vms else None
    if faults is None:
        return plan
    return replace(plan, options=replace(plan.options, disk=DiskConfig()), entries=(*plan.entries, *faults))


def _with_staying_replica(plan: Plan, nodes: list[NodeId]) -> Plan:
    """Give a cluster with a database a replica on a node that stays. Without one, the service rightly never starts."""
    staying = [node for node in nodes if node not in (*plan.absent, *plan.later)]
    if not plan.options.serving.promotes or any(plan.replication[node - 1] != "off" for node in staying):
        return plan
    return replace(plan, replication=tuple("on" if node == staying[0] else plan.replication[node - 1] for node in nodes))


def _with_nodelist_changes(plan: Plan, nodes: list[NodeId], now: int) -> Plan:
    """Add nodelist changes to the plan. Drop rollbacks and permanent outages if the ledger could lose its majority."""
    options = plan.options
    entries = list(plan.entries)
    absent = plan.absent
    plain = not options.two_node and options.quorum == QuorumOptions()
    later, comings = draw_nodelist_changes(plan.seed, nodes, now, plan.ends) if plain else ((), [])
    young = bool(comings) or any(each.fault == "daemon-installed" for each in entries)
    if young or options.quorum.votes:
        entries = [each for each in entries if each.fault != GOES_BACK] + [Entry(*each) for each in comings]
    if young or any(each.fault == GOES_BACK for each in entries):
        absent = ()
    return replace(plan, entries=tuple(entries), absent=absent, later=later)


def _draw_installation(
    dice: Random, seed: int, boots: list[tuple[int, NodeId]], entries: list[Entry], now: int, excluded: frozenset[str]
) -> list[Entry]:
    created = min((each.at for each in entries if each.fault == "vm-created"), default=now) + CREATING_MS // 2
    found = [Entry(*each) for each in daemon.draw_installation_times(dice, boots, created)]
    begun = [(each.at, each.target) for each in found if each.fault == "daemon-installed"]
    killed = [] if "daemon-killed" in excluded else daemon.draw_kills_of_new_daemons(Random(f"first words {seed}"), begun)
    return [*found, *(Entry(*each) for each in killed)]


def _draw_fault_weights(dice: Random, faults: Mapping[str, Fault]) -> tuple[tuple[str, int], ...]:
    share = dice.choice(SHARES)
    drawn = []
    for name, each in faults.items():
        weight = each.weight * dice.choice((1, 1, 1, 3))
        drawn.append((name, weight if dice.random() < share else 0))
    return tuple(drawn) if any(weight for _, weight in drawn) else tuple((name, each.weight) for name, each in faults.items())


def _draw_fault_entry(
    dice: Random, now: int, weights: tuple[tuple[str, int], ...], nodes: list[NodeId], conditions: Mapping[str, Predicate]
) -> Entry:
    """Generate a random fault. Half of all faults hit the master; a quarter are triggered by a condition."""
    name = dice.choices([name for name, _ in weights], [weight for _, weight in weights])[0]
    fault = ALL_FAULTS[name]
    node = f"n{dice.choice(nodes)}"
    when = dice.choice(sorted(conditions)) if dice.random() < CONDITIONAL else None
    if dice.random() < 0.5:
        target = f"{MASTER}|{node}"
    elif when is not None:
        target = IT
    else:
        target = node
    lasts = dice.choice(fault.lasts) if fault.lasts else None
    return Entry(now, name, target, fault.words(dice, nodes), lasts, when)


def _draw_identity_faults(dice: Random, nodes: list[NodeId], now: int, ends: int, excluded: frozenset[str]) -> list[Entry]:
    """Generate a few faults that change VM identities. The fault `vm-hidden` restarts a daemon, so it is omitted if `excluded`
    contains the faults that kill daemons."""
    barred = {"vm-hidden"} if "daemon-killed" in excluded else set()
    weights = tuple((name, 0 if name in barred else fault.weight) for name, fault in IDENTITY_FAULTS.items())
    return [_draw_fault_entry(dice, dice.randint(now, ends), weights, nodes, CONDITIONS) for _ in range(dice.randint(1, 5))]


class Played:
    """The execution of a plan.

    - `world`: the simulated cluster, which can be inspected after the run.
    - `violation`: the time and description of the violation, or None.
    - `error`: the exception that ended the run, or None.
    - `promised`: True if the run has ended with a loss that was said to be tolerated.
    """

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.violation: str | None = None
        self.error: Exception | None = None
        self.promised = False
        self.world: World = cluster.build_world(plan.priorities, replace(plan.options), plan.replication, plan.seed, plan.later)
        self.world.totem.quorum_first = plan.quorum_first

    def play_to_end(self) -> None:
        """Play the plan to its end or to the first violation. Any exception is re-raised as checkers.Violated, with the
        simulated time in the message."""
        try:
            for when, node in self.plan.boots:
                self.world.heap.at(when, lambda node=node: self.world.power_on(node))  # type: ignore[misc]
            for fault in self.plan.entries:
                schedule_fault(self.world, fault)
            self.world.heap.run_until(self.plan.ends)
            if self.plan.loses:
                self.promised = forecast.check_tolerated_loss(self.world, self.plan.seed)
                return
            needed = Allowance.FIRST_NODES.covers(accounts.are_irreplaceable(self.world, self.plan.absent))
            absent = () if needed else self.plan.absent
            clear_all_faults(self.world, absent)
            run_until_settled(self.world, absent)
            if self.plan.outage:
                play_final_outage(self.world, self.plan.outage)
        except Exception as error:
            said = str(error) if isinstance(error, checker.Violated) else f"{type(error).__name__}: {error}"
            self.violation = f"at {self.world.heap.now} ms: {said}"
            self.error = error
            raise checker.Violated(self.violation) from error


def clear_all_faults(world: World, absent: Sequence[NodeId] = ()) -> None:
    """Clear all faults, start all nodes except the `absent` ones, and discard faults that have not been triggered yet."""
    world.moments.clear()
    world.totem.arbiter.set_reachable(True)
    world.totem.crossing = False
    for node in sorted(world.totem.strangers):
        world.totem.strangers.discard(node)
        world.stop_corosync(node)
    for node in sorted(world.totem.arbiter.isolated):
        world.totem.arbiter.set_port_blocked(node, False)
    votes.restore_nodelists(world)
    world.totem.cut([])
    corosync_lane.set_blocked_links(world, [])
    world.totem.clear_transport_faults()
    if world.shared_disk is not None:
        world.shared_disk.clear_faults()
    for node, machine in world.machines.items():
        machine.disk.full = machine.disk.refused = machine.reload_refused = False
        machine.hung.clear()
        duties.clear_faults(world, node)
        service.clear_faults(world, node)
        database.clear_faults(world, node)
        if world.vm_world is not None:
            world.vm_world.resume_hypervisor_jobs(node)  # record the recovery time first: the checkers' timeouts start then
        if not machine.device:
            machine.device = True
            world.post_event(node, DeviceCame())
        world.set_machine_frozen(node, False)
        if node in absent:
            world.power_off(node)
            continue
        world.power_on(node)
        world.start_corosync(node)
        world.start_daemon(node)
        daemon.restore_common_settings(world, node)
    if world.vm_world is not None:
        world.vm_world.clear_faults()
    world.changed()  # the checkers must see the repaired ring, even if another ring soon replaces it


def run_until_settled(world: World, absent: Sequence[NodeId] = ()) -> None:
    """Wait until the cluster has been settled for STEADY_MS. Raises checkers.Violated if that does not happen."""
    steady = 0
    asked = world.heap.now
    why: str | None = "not looked"
    guests = world.vm_world.users.guests.values() if world.vm_world is not None else ()
    migration_ms = max((2000 * guest.used // LINK for guest in guests), default=0)  # the first round, and all later ones
    for _ in range((HEALED_MS + migration_ms) // 500):
        world.pass_time(500)
        if world.vm_world is not None:
            world.vm_world.act_as_operator(absent)
        for node in world.machines:  # as systemd would, restart corosync and the daemon if they have exited
            world.start_corosync(node)
            world.start_daemon(node)
        if world.heap.now - asked >= nodelist.AGAIN_MS:
            asked = world.heap.now
            mirrors.repair_copies_as_operator(world)
            for node in nodelist.nodes_off_or_unlisted(world):
                if node not in absent:
                    nodelist.try_to_join(world, node)
        why = checker.why_unsettled(world, partly=bool(absent)) or checker.find_unfinished_work(world, absent)
        steady = 0 if why is not None else steady + 500
        if steady >= STEADY_MS:
            return
    raise checker.Violated(f"did not settle: {why}")


def play_final_outage(world: World, fault: str) -> None:
    """Hit the master with a fault that never ends. Wait until the other nodes have taken over, if they can."""
    schedule_fault(world, parse_fault_entry(f"at {world.heap.now}ms {fault} {MASTER}|n1"))
    world.pass_time(NOTICED_MS)
    for _ in range(OUTAGE_MS // 500):
        if not world.checker.owes():
            return
        world.pass_time(500)


def play_plan(plan: Plan) -> Played:
    """Run a plan. If a rule is violated, the result's field `violation` has the details."""
    played = Played(plan)
    try:
        played.play_to_end()
    except checker.Violated:
        assert played.violation is not None
    return played
