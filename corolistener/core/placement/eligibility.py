"""Why a node takes no VMs. The planner and the views ask the same function, so a view cannot blame something else."""

from corolistener.core.disk import paths
from corolistener.core.ledger import state_disk
from corolistener.core.membership import presence
from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.model.ineligibility import REMEDIES, WORDS, Closed
from corolistener.ids import NodeId


def why_closed(s: MirrorsScope, node: NodeId, maintained: bool = False) -> Closed | None:
    """Return why a node gets no new VMs, or None. With `maintained`, a maintenance and a failed state disk do not count."""
    if node not in s.group.present:
        return Closed.LEFT
    peer = s.group.peers[node]
    if not maintained and node in s.replica.ledger.maintenance:
        return Closed.MAINTENANCE
    if peer.disallowed:
        return Closed.DISALLOWED
    if peer.capacity is None and not peer.hypervisor:
        return Closed.SETTINGS
    if is_libvirt_silent(s, node):
        return Closed.HYPERVISOR_SILENT
    if paths.has_lost_disk_alone(s, node, s.pace.last_step):
        return Closed.DISK_LOST
    if not maintained and peer.health.state_disk and _has_any_host_a_state_disk(s):
        return Closed.STATE_DISK
    if peer.capacity is None and peer.health.lacks_watchdog:
        return Closed.NO_WATCHDOG
    if peer.capacity is None or not peer.inventory.complete:
        return Closed.UNREPORTED
    return None


def is_libvirt_silent(s: MirrorsScope, node: NodeId) -> bool:
    """Return whether the node is a member whose libvirt is down or hangs.

    Such a member withdraws both its capacity and its list of VMs. Each of the two can also be missing for other reasons.
    """
    if node not in s.group.present:
        return False
    peer = s.group.peers[node]
    return peer.hypervisor and peer.capacity is None and not peer.inventory.complete


def _has_any_host_a_state_disk(s: MirrorsScope) -> bool:
    """Return whether a hypervisor can write to its state directory. If none can, a start may still succeed on any of them."""
    failed = state_disk.unwritable_members(s)
    return any(node not in failed and s.group.peers[node].capacity is not None for node in s.group.present)


def describe_silent_libvirt(s: MirrorsScope, node: NodeId) -> str:
    """Return a sentence with the remedy if the node's libvirt is down or hangs; else ''."""
    if not is_libvirt_silent(s, node):
        return ""
    return f"libvirt on {presence.node_name(s, node)} does not answer; {REMEDIES[Closed.HYPERVISOR_SILENT]}"


def describe_closed_node(s: MirrorsScope, node: NodeId, why: Closed) -> str:
    """Return a sentence for a refusal, with the remedy if there is one."""
    if why is Closed.SETTINGS:
        return f"{presence.node_name(s, node)} has no hypervisor, and runs no VMs"
    text = f"{presence.node_name(s, node)} takes no VMs now: {WORDS[why]}"
    if why is Closed.MAINTENANCE and not s.replica.ledger.maintenance[node].incarnation:
        return f"{text}; `corolistener maintenance {presence.command_argument(s, node)} off` ends that"
    return f"{text}; {REMEDIES[why]}" if why in REMEDIES else text
