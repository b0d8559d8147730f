"""VMs that no ledger has ever known, on a new node: they keep running without a lease until the cluster adopts them.

The daemons of a new cluster start one after the other, so at first there is no quorum. No node manages the VMs that run in this
time. No other node would start them, so it is useless to suspend them. This exception must end before other members can adopt
the VMs. So the node reports them only when it no longer needs the exception: after its first lease, and when the ledger is on
its disk, where the next daemon process finds it. Rules: safety.md, rule 13."""

from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Version
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, VmName


def unknown(s: VmsScope, name: VmName) -> bool:
    """Return True if no ledger that this node ever had contains this VM, and no label shows an earlier placement.

    A node whose disk lost the ledger looks like a new node. Only the label in the VM's metadata shows the difference.
    """
    instance = s.instances.vms.get(name)
    unlabelled = instance is None or (instance.generation == 0 and not instance.rogue and instance.ticket is None)
    return s.replica.blank and not s.instances.taken_in and unlabelled and name not in s.replica.ledger.placements


def spared(s: VmsScope, name: VmName, now: Instant) -> bool:
    """Return True if the VM may keep running although this node has no lease yet."""
    return not over(s, now) and unknown(s, name)


def over(s: VmsScope, now: Instant) -> bool:
    """Return True if the exception has ended: this process had a lease and lost it, or the node leaves after it reported its
    VMs. All VMs are then suspended."""
    return (s.lease.ever_held and not s.lease.valid(now)) or (s.mode is Mode.LEAVING and named(s))


def named(s: VmsScope) -> bool:
    """Return True if this node reports VMs that no ledger knows, so that other members may adopt them.

    The node first needs a lease, and a ledger on its own disk. The next daemon process then starts with a ledger and makes no
    exceptions, so it need not know what this process has reported.
    """
    return not s.replica.blank or (s.lease.ever_held and s.replica.stored != Version())


def responsible(s: VmsScope) -> bool:
    """Return True if there is, or may be, an instance here that a ledger may know."""
    instances = [(name, instance) for name, instance in s.instances.vms.items() if not instance.foreign]
    return any(
        not unknown(s, name) for name, instance in instances if instance.state is not None or instance.doubt or instance.risky
    )
