"""On a new node, VMs that were never in a ledger may run without a lease. This lasts until the cluster adopts them.

Safety rule 13, VMs that no ledger knows: A new daemon does not suspend VMs that no ledger has ever known. The node reports them
for adoption only after it has had a lease and has stored a ledger.

The daemons of a new cluster start one after the other, so at first there is no quorum. The VMs that already run are not managed
yet. No other node would start them, so they are exempt from suspension.

This exemption must end before other members can adopt the VMs. So the node reports the VMs only when the exemption is no longer
needed. That is the case once the node has had its first lease and has stored the ledger on disk for the next daemon process.

The label tells a new node from one whose disk has lost the ledger. A new node also feeds its watchdog while the hypervisor does
not answer or the service does not stop, as long as no other node can rely on that watchdog (`exposure.is_founding_node`).
"""

from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Version
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, VmName


def was_never_in_ledger(s: VmsScope, name: VmName) -> bool:
    """Return True if the VM was never in this node's ledger, and has no label from an earlier placement.

    A node whose disk lost the ledger looks like a new node. Only the label in the VM's metadata shows the difference.
    """
    instance = s.instances.vms.get(name)
    unlabelled = instance is None or (instance.generation == 0 and not instance.rogue and instance.ticket is None)
    return s.replica.blank and not s.instances.taken_in and unlabelled and name not in s.replica.ledger.placements


def is_exempt_from_suspension(s: VmsScope, name: VmName, now: Instant) -> bool:
    """Return True if the VM may keep running although this node has no lease yet."""
    return not is_exemption_over(s, now) and was_never_in_ledger(s, name)


def is_exemption_over(s: VmsScope, now: Instant) -> bool:
    """Return True if VMs that have never been in a ledger are no longer exempt from suspension.

    The exemption ends when this process loses a lease, or when the node leaves after it has reported its VMs.
    """
    return (s.lease.ever_held and not s.lease.is_valid(now)) or (s.mode is Mode.LEAVING and are_new_vms_reported(s))


def are_new_vms_reported(s: VmsScope) -> bool:
    """Return True if this node's inventory includes VMs that have never been in a ledger, so that the master may adopt them.

    A new node reports such VMs only after it has had a lease and has stored a ledger on its disk. The next daemon process then
    finds the stored ledger and exempts no VM from suspension. So that process need not know which VMs were reported.
    """
    return not s.replica.blank or (s.lease.ever_held and s.replica.stored != Version())


def may_have_managed_instance(s: VmsScope) -> bool:
    """Return True if this node may have an instance of a managed VM, that is, a VM that may be in any node's ledger."""
    instances = [(name, instance) for name, instance in s.instances.vms.items() if not instance.foreign]
    return any(
        not was_never_in_ledger(s, name)
        for name, instance in instances
        if instance.state is not None or instance.doubt or instance.may_run_by_operation
    )
