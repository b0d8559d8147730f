"""Checks that a failover happens as `plan --lose`, `plan --any` and `status` have promised. This takes nodes away for good.

So it works on a twin of the run, which plays the faults again up to a random moment, and waits until the cluster is quiet. Then
one or two nodes lose their power, if a member says that this is tolerated. Each VM must run on its planned node, and the
service must run again. Faults that a daemon can know of stay, such as a read-only disk. The others end, because no plan can
foresee them. A story asks for this check with `lose-as-planned SEED`.

The VMs may run on any node if the proofs about two nodes come apart, or an earlier loss has none yet (core/placement/losses).
So they may if corosync takes so long for the new ring that a survivor can lose its lease.
"""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from corolistener.core.machine import Core
from corolistener.core.model.rows import Version
from corolistener.core.placement import losses
from corolistener.core.protocol.actions import Record
from corolistener.ids import NodeId, VmName
from corolistener.sim.checkers.rule import Violated
from corolistener.sim.machine.instances import original_name_of
from corolistener.sim.world import serving
from corolistener.sim.world.world import World

LOOK_MS = 500
QUIET_MS = 21_000
WAIT_MS = 120_000
"""The cluster is quiet if nothing has moved for QUIET_MS, which is longer than the boot of a fenced machine."""
KEPT_MS = 300_000
"""The time for the failover. sim/checkers/progress has the exact deadlines."""
WORK = 500_000

Promised = dict[VmName, NodeId | None]
"""The VMs that must run, each with its node; None if any node will do."""


def check_tolerated_loss(world: World, seed: int) -> bool:
    """Wait for a quiet moment, and cut the power of nodes whose loss a member says is tolerated. Raises Violated.

    Returns False if the cluster did not become quiet, or promised nothing.
    """
    world.moments.clear()
    if world.vm_world is not None:
        world.vm_world.options = replace(world.vm_world.options, boots_after_ms=None)
    for node in world.machines:
        serving.schedule_probe(world, node)  # a real daemon probes again and again
    if not _wait_until_quiet(world) or not (cores := _cores_that_can_plan(world)):
        return False
    dice = Random(seed)
    core = dice.choice(cores)
    for lost in _draw_candidate_losses(core, dice):
        if (promised := _promised_placements(core, lost)) is not None:
            _inflict_loss_and_verify(world, lost, promised)
            return True
    return False


def _wait_until_quiet(world: World) -> bool:
    before = None
    since = world.heap.now
    for _ in range(WAIT_MS // LOOK_MS):
        states = [daemon.pump.core.state for daemon in world.daemons.values()]
        runs = len(world.vm_world.executions.past) if world.vm_world is not None else 0
        seen = len(world.struck), runs, [(s.group.epoch, s.replica.version, s.role.phase, s.mode) for s in states]
        if seen != before or any(s.replica.ledger.moving for s in states):
            before = seen
            since = world.heap.now
        elif world.heap.now >= since + QUIET_MS:
            return True
        world.pass_time(LOOK_MS)
    return False


def _cores_that_can_plan(world: World) -> list[Core]:
    """Return the cores that answer `plan`."""
    cores = (daemon.pump.core for _, daemon in sorted(world.daemons.items()) if daemon.responsive)
    return [core for core in cores if core.state.quorate and core.state.replica.open]


def _draw_candidate_losses(core: Core, dice: Random) -> Iterator[frozenset[NodeId]]:
    """Yield losses to ask about: sometimes two members, often the master, and then every member."""
    members = core.state.group.present
    master = core.state.elected.master
    if len(members) > 2 and dice.random() < 0.25:
        yield frozenset(dice.sample(members, 2))
    if master is not None and dice.random() < 0.4:
        yield frozenset({master})
    yield from (frozenset({node}) for node in dice.sample(members, len(members)))


def _promised_placements(core: Core, lost: frozenset[NodeId]) -> Promised | None:
    """Return what the three answers promise together; None if none of them says that the loss is tolerated."""
    rows = core.version_and_placements()[1]
    promised = None
    layout, bearable, _ = core.layout_snapshot()
    pinned = layout.pinned_vms()
    count = len(lost)
    fits = (
        losses.count_survivable_losses(layout, pinned, count, WORK) == count
        or losses.search_worst_case(layout, pinned, count, WORK).fits
    )
    if fits and count <= bearable.losses:  # the verdicts of `status` and of `plan --any` (text/tolerance)
        covered = (name for name, row in rows.items() if row.on and row.node in lost and name not in pinned)
        promised = Promised.fromkeys(original_name_of(rows[name].vm) for name in covered)
    plan = core.forecast_placements(lost, drained=False)
    if plan["quorate"] and not (plan["gaps"] or plan["owed"] or plan["frozen"]):
        planned = {original_name_of(rows[VmName(each["vm"])].vm): NodeId(each["to"]) for each in plan["placements"]}
        promised = (promised or {}) | planned
    return promised


def _inflict_loss_and_verify(world: World, lost: frozenset[NodeId], promised: Promised) -> None:
    served = _is_service_up(world)
    told_before = len(world.told)
    if _has_earlier_loss(world):
        promised = Promised.fromkeys(promised)
    for node in sorted(lost):
        world.struck.append((world.heap.now, f"power-off n{node}"))
        world.power_off(node)
    late = _watch_for_late_rings(world, lost)
    for _ in range(KEPT_MS // LOOK_MS):
        world.pass_time(LOOK_MS)
        if late or _were_proven_separately(world, lost, told_before):
            promised = Promised.fromkeys(promised)
        running = world.vm_world.executions.now if world.vm_world is not None else {}
        promised = {name: to for name, to in promised.items() if not any(to in (None, at) for at in running.get(name, ()))}
        if not promised and (_is_service_up(world) or not served):
            return
    broken = (f"{name} runs on {sorted(running.get(name, ()))}, not on {to or 'any node'}" for name, to in promised.items())
    raise Violated(f"a promise is broken: {next(broken, 'the service is down')}; nodes {sorted(lost)} are lost")


def _watch_for_late_rings(world: World, lost: frozenset[NodeId]) -> set[NodeId]:
    """Return a set that gets the survivors which still lack the new ring when their lease may end."""
    late: set[NodeId] = set()
    timing = world.options.timing

    def collect_late_nodes() -> None:
        for node, corosync in world.totem.nodes.items():
            if world.machines[node].powered and not lost.isdisjoint(corosync.ring.nodes):
                late.add(node)

    world.heap.after(timing.lease_ms - 2 * timing.heartbeat_ms, collect_late_nodes)
    return late


def _has_earlier_loss(world: World) -> bool:
    """Return whether VMs still wait for the proof about a node without power."""
    if world.vm_world is None:
        return False
    ledger = world.vm_world.newest()
    hosts = {row.node for row in ledger.placements.values() if row.on}
    return any(not world.machines[node].powered and ledger.proof_about(node) is None for node in hosts)


def _were_proven_separately(world: World, lost: frozenset[NodeId], told_before: int) -> bool:
    """Return whether the first proofs about these nodes came in different versions, since this position in `World.told`."""
    first: dict[NodeId, Version] = {}
    for _, _, what in world.told[told_before:]:
        if isinstance(what, Record) and what.version.index:
            for node in lost.intersection(each.node for each in what.rows.proven):
                first.setdefault(node, what.version)
    return len(set(first.values())) > 1


def _is_service_up(world: World) -> bool:
    addressed = world.options.cloud is not None
    return any(each.service and each.locks and each.address == addressed for each in world.machines.values())
