"""Whether a VM's node can change the VM's policy without a loss."""

from corolistener.core.membership import presence
from corolistener.core.model import preferences
from corolistener.core.model.levels import VOLUNTARY_SINCE
from corolistener.core.operators.scope import OperatorsScope
from corolistener.ids import VmName


def would_erase(s: OperatorsScope, name: VmName) -> str:
    """Return why the VM's node must not write the VM's policy, or "". An older node writes only the parts that it knows."""
    row = s.replica.ledger.placements.get(name)
    if row is None or preferences.of(row.vm) == preferences.NO_PREFERENCES:
        return ""
    peer = s.group.peers.get(row.node)
    if peer is None or peer.protocol >= VOLUNTARY_SINCE:
        return ""
    node = presence.called(s, row.node)
    return f"{node} runs an earlier release, and would erase the preferences of {name}: upgrade {node}, or move {name} first"
