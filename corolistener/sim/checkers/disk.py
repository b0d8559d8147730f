"""Checks the promises and proofs on the heartbeat disk, and that the disk costs no VM needlessly (safety rules 27 and 28)."""

from corolistener.core.model.config import ProofKind
from corolistener.core.model.disk import Cell
from corolistener.core.model.rows import Version
from corolistener.core.protocol.actions import BeatDisk, FeedWatchdog, ResumeVm, StartVm, StopVm, TicketedAction
from corolistener.core.protocol.messages import Append, Message
from corolistener.core.protocol.reasons import Reason
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.shared_disk import Path
from corolistener.sim.world.nodes import Daemon

SEEN_MS = 6000
"""The time within which every node has read that no node has a lease."""

Term = tuple[int, int]


def _term_of(version: Version) -> Term:
    return version.seq, version.term


class DiskChecker(VmRule):
    """Checks a cluster with a heartbeat disk.

    - `asked`: the newest term in which each request was written, by node and token.
    - `promises`: the term of the request that each node has answered, until the node has a later term and a lease.
    - `writers`: the daemon that wrote each node's last cell.
    - `seen`: each daemon's promise and term at the last look.
    - `idle`: the daemons, and the time since which all nodes have had one, with a path to the disk and without a lease.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.asked: dict[tuple[NodeId, str], Term] = {}
        self.promises: dict[NodeId, Term] = {}
        self.writers: dict[NodeId, Daemon] = {}
        self.seen: dict[NodeId, tuple[str, Term]] = {}
        self.idle: tuple[list[Daemon], int] = [], 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        lane = self.world.shared_disk
        world = self.world
        if lane is None:
            return None
        states = {node: daemon.pump.core.state for node, daemon in world.daemons.items()}
        idle = [world.daemons[n] for n, s in states.items() if s.lease.ends is None and lane.paths[n] == Path()]
        if idle != self.idle[0] or any(each.poisoned or each.asked or each.paused for each in idle):
            self.idle = idle, world.heap.now
        return next(filter(None, (self._check_poison_obedience(node, s) for node, s in states.items())), None)

    def _check_poison_obedience(self, node: NodeId, s: State) -> str | None:
        """Check that the node gives its VMs up only for a request of its current absence."""
        term = _term_of(s.replica.version)
        promise = s.disk.promise
        if s.lease.ends is not None and term > self.promises.get(node, term):
            del self.promises[node]
        token, before = self.seen.get(node, ("", term))
        self.seen[node] = promise.token if promise.since is not None else "", term
        if promise.since is not None and promise.token != token and self.asked[node, promise.token] < min(before, term):
            return f"node {node} gives its VMs up for a request of an earlier absence"
        if promise.since is not None and s.lease.is_valid(self.world.clock(node)):
            return f"node {node} gives its VMs up although it has a lease"
        return None

    def check_action_issued(self, machine: Machine, action: TicketedAction) -> str | None:
        if not isinstance(action, BeatDisk) or action.cell is None:
            return None
        self.asked |= {(mail.node, mail.token): _term_of(mail.ledger) for mail in action.mail}
        return self._check_promise_inherited(machine.id, action.cell) or (
            self._record_and_check_answer(action.cell) if action.cell.answered else None
        )

    def _check_promise_inherited(self, node: NodeId, cell: Cell) -> str | None:
        """Check that a new daemon keeps the promise of a former one in its cell."""
        assert self.world.shared_disk is not None
        daemon = self.world.daemons[node]
        former = self.writers.get(node)
        self.writers[node] = daemon
        found = daemon.pump.core.state.disk.cells.get(node)
        dropped = found is not None and found.promised and not cell.promised
        if daemon is not former and node in self.promises and dropped and not daemon.pump.core.state.lease.ever_held:
            return f"node {node} has forgotten the promise of its former daemon"
        return None

    def _record_and_check_answer(self, cell: Cell) -> str | None:
        assert self.world.shared_disk is not None
        node = cell.node
        self.promises[node] = self.asked[node, cell.answered]
        if not any(
            (each.node, each.promised) == (node, cell.answered) for each in reversed(self.world.shared_disk.content.landed)
        ):
            return f"node {node} answers before its promise is on the disk"
        return (
            f"node {node} says on the disk that it runs nothing, but runs {what}"
            if (what := self._what_still_runs(node))
            else None
        )

    def _what_still_runs(self, node: NodeId) -> str:
        """Return what the cluster has started and still runs on the node, or ''."""
        machine = self.world.machines[node]
        vms = [each.vm for each in self.vm_world.executions.running_on(node) if not each.rogue]
        labelled = {name for name, each in self.vm_world.nodes[node].hypervisor.instances.items() if each.generation}
        running: list[str] = [*sorted(labelled.intersection(vms))]
        if machine.service or machine.primary:
            running.append("the service")
        return ", ".join(running)

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        node = machine.id
        world = self.world
        if world.shared_disk is None or node not in world.daemons:
            return None
        s = world.daemons[node].pump.core.state
        if (
            isinstance(action, StartVm | ResumeVm)
            and node in self.promises
            and _term_of(s.replica.version) <= self.promises[node]
        ):
            return f"{type(action).__name__} on node {node}, which has promised on the disk to run nothing"
        if isinstance(action, FeedWatchdog) and self._keeps_instances_despite_poison(s):
            return f"node {node} feeds its watchdog, although it has not destroyed its VMs for a poison request"
        idle, since = self.idle
        needless = len(idle) == len(world.machines) and world.heap.now > since + SEEN_MS and s.disk.promise.since is None
        if isinstance(action, StopVm) and action.reason is Reason.WORTHLESS and needless and not self._was_beat_hindered(since):
            return f"node {node} destroys {action.name}, although the disk shows that no node has gone on"
        return None

    def _keeps_instances_despite_poison(self, s: State) -> bool:
        """Return whether the node knows of a labelled instance, long after it has read a poison request."""
        since = s.disk.promise.since
        late = since is not None and self.world.clock(s.me) > since + SEEN_MS
        return late and any(each.state and each.generation and not each.foreign for each in s.instances.vms.values())

    def _was_beat_hindered(self, since: int) -> bool:
        """Return whether a beat from before `since` may still be in the way."""
        assert self.world.shared_disk is not None
        return any(at > since - 2 * SEEN_MS for at in self.world.shared_disk.hindered.values())

    def check_message_decided(self, node: NodeId, message: Message) -> str | None:
        """Check a new proof. A master of an earlier term than the node's cannot commit it."""
        for proof in message.rows.proven if isinstance(message, Append) else ():
            assert isinstance(message, Append)
            if proof.kind is not ProofKind.DISK or not (what := self._what_still_runs(proof.node)):
                continue
            daemon = self.world.daemons.get(proof.node)
            version = daemon.pump.core.state.replica.version if daemon else self.world.machines[proof.node].memory.version
            if _term_of(version) <= _term_of(message.at):
                return f"the disk proves that node {proof.node} runs nothing, but it runs {what}"
        return None
