"""Checks what follows `recover --without` (safety rule 30). sim/checkers/vms checks which committed changes it may lose."""

from corolistener.core.ledger import sync
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.progress import TASK_MS
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.conffile import parse_cluster


class RecoveryChecker(VmRule):
    """Judges by the disks: a named node is *outdated* until it has stored a ledger of the last recovery."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.begun: dict[int, int] = {}
        """When each recovery was first stored."""

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        for node, s in able.items() if self.world.named else ():
            last = self.world.machines[node].memory.version.recovery
            recent = self.world.heap.now < self.begun.setdefault(last, self.world.heap.now) + TASK_MS
            outdated = [each for each in sorted(self.world.named) if self.world.machines[each].memory.version.recovery < last]
            if why := self._check_outdated_kept_out(node, s, outdated) or (
                None if recent else self._check_recovery_completed(node, s, outdated)
            ):
                return why
        return None

    def _check_outdated_kept_out(self, node: NodeId, s: State, outdated: list[NodeId]) -> str | None:
        """Check that an outdated node has no vote, and that a survivor quarantines it until it has received the ledger."""
        ledger = self.world.machines[node].memory.ledger
        for each in set(outdated) & ledger.known.keys():
            if each not in sync.nodes_in_state(ledger, sync.OUT):
                return f"node {node} counts the vote of node {each}, which has not stored the recovery"
            peer = s.group.peers.get(each) if s.group.settled and node not in self.world.named else None
            if peer is not None and not peer.disallowed and peer.ledger.recovery < s.replica.version.recovery:
                return f"node {each} has not received the recovery, and is not quarantined"
        return None

    def _check_recovery_completed(self, node: NodeId, s: State, outdated: list[NodeId]) -> str | None:
        """Check that a working majority outdates the files of the named nodes, and gives its members their votes back."""
        health = self.records.health
        machines = self.world.machines
        if not health.is_in_working_majority(node) or health.steady_ms() < TASK_MS or s.replica.ledger.panic is not None:
            return None
        for each in (each for each in outdated if not machines[each].powered):
            its, ours = (parse_cluster(machines[one].disk.text).id for one in (each, node))
            if its.version >= ours.version and its != ours:  # it may have pulled the survivors' file, and failed again
                return f"the corosync.conf of node {each} is not older than that of node {node}, which was recovered without it"
        waiting = sorted(sync.nodes_named_in_recovery(health.newest_ledger()).intersection(health.members))
        return f"node {waiting[0]} has been back since {health.since} ms, and has no vote" if waiting else None
