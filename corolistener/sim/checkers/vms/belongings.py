"""Checks that no VM starts with blank or outdated state, and that no copy replaces a newer one (safety rule 45)."""

from collections import defaultdict

from corolistener.core.ledger import replication
from corolistener.core.model.migration import moves
from corolistener.core.model.migration.belongings import copy_of
from corolistener.core.model.rows import Version
from corolistener.core.protocol.actions import StartVm, TicketedAction
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.allowances import Allowance
from corolistener.sim.machine.belongings import Kept
from corolistener.sim.world.vms import VmWorld


class Copies:
    """Follows the committed copies, by UUID."""

    def __init__(self) -> None:
        self.committed = defaultdict[str, Kept](Kept)
        self.version = Version()

    def track_and_check_ledger(self, vm_world: VmWorld, s: State) -> str | None:
        """Return a violation in this node's ledger, or None."""
        ledger = s.replica.ledger
        for write in vm_world.belongings.last.values():
            if s.replica.open and Allowance.STATE_OF_LOST_NODE.covers(ledger.proof_about(write.node) is not None):
                write.may_be_lost = True
        _excuse_writes_of_ended_sources(vm_world, s)
        if s.replica.version <= self.version or replication.committed_index(s) < s.replica.version.index:
            return None
        self.version = s.replica.version
        for vm in (ledger.placements[name].vm for name in sorted(ledger.copied)):
            copy = copy_of(vm)
            assert copy is not None
            old = self.committed[vm.uuid]
            new = self.committed[vm.uuid] = Kept.from_checksum(copy.sha256)
            if new.tpm < old.tpm or old.snapshots - new.snapshots:
                return f"the copy of {vm.name} goes back from {old} to {new}"
        return None

    def check_start_has_newest_state(self, vm_world: VmWorld, node: NodeId, action: TicketedAction) -> str | None:
        """Return a violation if the VM starts with older state than it could have."""
        if not isinstance(action, StartVm):
            return None
        vm = action.vm
        write = vm_world.belongings.last.get(vm.uuid)
        if write is None or Allowance.STATE_OF_TWO.covers(vm.name in vm_world.users.doubled):
            return None
        tpm = vm_world.nodes[node].hypervisor.belongings.files[vm.uuid].tpm
        least = self.committed[vm.uuid].tpm if write.may_be_lost else write.at
        if not tpm:
            return f"{vm.name} starts on node {node} with blank state"
        return f"{vm.name} starts on node {node} with its state of {tpm} ms instead of {least} ms" if tpm < least else None


def _excuse_writes_of_ended_sources(vm_world: VmWorld, s: State) -> None:
    """Allow the loss of a VM's last write if it has ended on the source of a user's migration. No daemon can tell whether such
    a VM has run on the target (tests/scenarios/test_failed_moves.py)."""
    for name in s.replica.ledger.moving:
        row = s.replica.ledger.placements[name]
        write = vm_world.belongings.last.get(row.vm.uuid)
        ended = name not in vm_world.nodes[row.node].hypervisor.instances
        if (
            Allowance.STATE_OF_ENDED_SOURCE.covers(moves.user_job_of(row) and ended)
            and write is not None
            and write.node == row.node
        ):
            write.may_be_lost = True
