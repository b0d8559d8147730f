"""A leaving node destroys suspended instances that hold image locks which other nodes need (safety.md, rule 8)."""

from corolistener.core.ledger import replication
from corolistener.core.model.lifecycle import Mode
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import VmName


def locks(s: VmsScope, name: VmName, instance: Instance) -> bool:
    """Return True if this leaving node must destroy the instance now, so that other nodes can lock the image and start the VM.
    They start it only if its placement is committed. Until then the instance stays."""
    return _would_lock(s, name, instance) and replication.is_committed(s, name, replication.committed(s))


def leaves_locks(s: VmsScope) -> bool:
    """Return True if this node must still destroy an instance before it sends `Farewell`."""
    return s.config.care.hypervisor and any(_would_lock(s, name, instance) for name, instance in s.instances.vms.items())


def _would_lock(s: VmsScope, name: VmName, instance: Instance) -> bool:
    """Return True if other nodes may start this VM after `Farewell`, by this node's replica of the ledger, committed or not.

    From then on the instance's memory is outdated, so nothing is lost. No node starts a VM that is shut down. A rogue
    instance belongs to its user. An instance that was already outdated does not delay the leave. A node that no other node
    hears keeps its instances, because its `Farewell` has no effect. `ring_nodes` counts because a node may be alone in the
    group between two rings, and the members of the next ring hear it.
    """
    row = s.replica.ledger.placements.get(name)
    heard = s.mode is Mode.LEAVING and len({*s.group.here, *s.group.ring_nodes}) > 1 and s.replica.ledger.panic is None
    held = instance.state is not None or instance.doubt or instance.risky
    return heard and held and not instance.rogue and not instance.foreign and row is not None and s.me in row.holders and row.on
