"""What works in the cluster and what does not, as the members report it. Every member gives the same answer."""

from dataclasses import dataclass

from corolistener.core.ledger import state_disk
from corolistener.core.mastership import health
from corolistener.core.model import needs
from corolistener.core.model.health import DutyHealth
from corolistener.core.status.scope import StatusScope
from corolistener.core.status.storages import FailedDevice, FailedStorage, devices_of, failed_of
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class LostUplink:
    """A bridge or device that VMs need, and that does not reach the network. `vms`: the VMs that use it on this node."""

    node: NodeId
    device: str
    why: str
    vms: tuple[VmName, ...]


@dataclass(frozen=True, slots=True)
class HealthStatus:
    """The master's duties, the operator who has paused their repair, the lost uplinks, and the ring links that are down.

    `links` has (node, other node, link number), each link once. `state_disks` has (node, problem). `slow` has
    (node, storage).
    """

    duties: tuple[DutyHealth, ...] = ()
    paused_by: str = ""
    uplinks: tuple[LostUplink, ...] = ()
    links: tuple[tuple[NodeId, NodeId, int], ...] = ()
    storages: tuple[FailedStorage, ...] = ()
    state_disks: tuple[tuple[NodeId, str], ...] = ()
    slow: tuple[tuple[NodeId, str], ...] = ()
    devices: tuple[FailedDevice, ...] = ()


def health_of(s: StatusScope) -> HealthStatus:
    members = {node: s.group.peers[node].health for node in s.group.present}
    sender, duties = s.duties.heard
    duties = s.duties.report if s.role.acting else duties if s.quorate and sender == s.elected.master != s.me else ()
    links = {
        (min(n, other), max(n, other), link) for n, each in members.items() for other, link in each.links if other in members
    }
    uplinks = tuple(lost for node in members for lost in _lost_uplinks(s, node))
    state_disks = tuple(state_disk.unwritable(s).items())
    slow = tuple((node, name) for node, each in members.items() for name in each.slow)
    return HealthStatus(
        duties, health.paused_by(s), uplinks, tuple(sorted(links)), failed_of(s), state_disks, slow, devices_of(s)
    )


def _lost_uplinks(s: StatusScope, node: NodeId) -> list[LostUplink]:
    report, users = s.group.peers[node].health, dict[str, list[VmName]]()
    cut_off = report.cut_off
    for name, row in s.replica.ledger.placements.items() if cut_off else ():
        for device in {cut_off[need] for need in needs.needs_of(row.vm) & cut_off.keys()}:
            users.setdefault(device, []).extend([name] * (row.on and row.node == node))
    return [LostUplink(node, device, why, tuple(sorted(users[device]))) for device, why in report.uplinks if device in users]
