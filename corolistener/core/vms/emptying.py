"""Decides when a leaving node stops waiting for its VMs to move, and shuts them down (safety rule 20)."""

from corolistener.core.model.config import OnShutdown
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId

EMPTYING_MS = 180_000
"""How long a leaving node waits for its VMs to be moved off before it shuts them down (ms)."""
REBOOT_MS = 600_000
"""A node that left for a reboot longer ago than this is not expected back."""


def stopping(s: VmsScope, now: Instant) -> bool:
    """Return True if this leaving node must shut down its VMs: the settings require that, or the VMs cannot move in time."""
    how = s.config.vms.on_shutdown
    if s.departure.emptying is None or how is OnShutdown.REFUSE:
        return False
    return how is OnShutdown.STOP or now >= s.departure.emptying + EMPTYING_MS or nobody_takes(s)


def nobody_takes(s: VmsScope) -> bool:
    """Return True if waiting for VMs to move is useless, because all other members are leaving or in maintenance.

    A node that is rebooting counts as a target.
    """
    since = (s.departure.emptying or 0) - REBOOT_MS
    rebooting = (node for node, at in s.group.rebooting.items() if at > since)
    hosts = (node for node in s.group.present if s.group.peers[node].capacity is not None)
    able = any(_opens(s, node) for node in (*hosts, *rebooting))
    return s.me in s.replica.ledger.maintenance and not able and not any(row.to for row in s.replica.ledger.on(s.me))


def _opens(s: VmsScope, node: NodeId) -> bool:
    """Return whether a node is not in maintenance, or only for the leave of a daemon that has ended."""
    row, peer = s.replica.ledger.maintenance.get(node), s.group.peers.get(node)
    return row is None or (bool(row.incarnation) and (peer is None or peer.incarnation != row.incarnation))
