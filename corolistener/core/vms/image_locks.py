"""A leaving node destroys its suspended instances if other nodes need their disk image locks (safety rule 8)."""

from corolistener.core.ledger import replication
from corolistener.core.model.lifecycle import Mode
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import VmName


def locks(s: VmsScope, name: VmName, instance: Instance) -> bool:
    """Return True if this leaving node must destroy the instance to release its image lock, so another node can start the VM.

    The result is False while the VM's placement is uncommitted, because no other node starts the VM before the commit.
    """
    return _would_lock(s, name, instance) and replication.is_committed(s, name, replication.committed(s))


def leaves_locks(s: VmsScope) -> bool:
    """Return True if this node must still destroy an instance before it sends `Farewell`."""
    return s.config.vms.hypervisor and any(_would_lock(s, name, instance) for name, instance in s.instances.vms.items())


def _would_lock(s: VmsScope, name: VmName, instance: Instance) -> bool:
    """Return True if the instance holds an image lock that would stop other nodes from starting the VM after this node leaves.

    The answer is based on this node's replica of the ledger, including uncommitted changes. Destroying such an instance loses
    nothing, because its memory is outdated as soon as another node starts the VM.

    The result is False in these cases:
    - The ledger records the VM as shut down, so no node will start it.
    - The instance is rogue or foreign, so it belongs to its user.
    - The VM is already placed on another node. The local instance is then outdated, and does not delay the leave.
    - This node is alone, so no node receives its `Farewell`. This node is not alone if `ring_nodes` lists other nodes. During a
      ring change, the group can contain only this node, but the members of the next ring still receive the message.
    """
    row = s.replica.ledger.placements.get(name)
    heard = s.mode is Mode.LEAVING and len({*s.group.here, *s.group.ring_nodes}) > 1 and s.replica.ledger.panic is None
    held = instance.state is not None or instance.doubt or instance.risky
    return heard and held and not instance.rogue and not instance.foreign and row is not None and s.me in row.holders and row.on
