"""What works in the cluster and what does not, as the members report it. Every member gives the same answer."""

from corolistener.answers.status import BlockedBridge, Health, LostUplink
from corolistener.core.ledger import state_disk
from corolistener.core.mastership import health
from corolistener.core.model import needs
from corolistener.core.model.health import DutyHealth
from corolistener.core.placement import networks
from corolistener.core.status import findings
from corolistener.core.status.scope import StatusScope
from corolistener.core.status.storages import failed_devices, failed_storages
from corolistener.ids import NodeId

NAMES_MOST = 20


def master_duty_health(s: StatusScope) -> tuple[DutyHealth, ...]:
    """Return what the master has last reported about its duties."""
    if s.role.acting:
        return s.duties.report
    sender, duties = s.duties.heard
    return duties if s.quorate and sender == s.elected.master != s.me else ()


def cluster_health(s: StatusScope, most: int | None = NAMES_MOST) -> Health:
    """Return the health. Each failure names at most `most` VMs."""
    members = {node: s.group.peers[node].health for node in s.group.present}
    cut_off = networks.cut_off_needs(s)
    return {
        "duties": [
            {"duty": each.duty, "state": each.condition.value, "why": each.why or None, "failures": each.failures}
            for each in master_duty_health(s)
        ],
        "paused_by": health.paused_by(s) or None,
        "uplinks": [lost for node in members for lost in _lost_uplinks(s, node, cut_off[node], most)],
        "firewalls": [blocked for node in members for blocked in _blocked_bridges(s, node)],
        "links": [{"node": node, "other": other, "link": link} for node, other, link in _failed_links(s)],
        "storages": failed_storages(s, most),
        "state_disks": [{"node": node, "why": why} for node, why in state_disk.unwritable_members(s).items()],
        "slow": [{"node": node, "storage": name} for node, each in members.items() for name in each.slow],
        "full": sorted({name for each in members.values() for name in each.full}),
        "devices": failed_devices(s),
        "findings": findings.findings_as_answers(s),
        "checked": sorted(findings.findings_by_member(s)),
    }


def _failed_links(s: StatusScope) -> list[tuple[NodeId, NodeId, int]]:
    """Return each failed link between two members once, with the lower node first."""
    links = set()
    for node in s.group.present:
        for other, link in s.group.peers[node].health.links:
            if other in s.group.present:
                links.add((min(node, other), max(node, other), link))
    return sorted(links)


def _blocked_bridges(s: StatusScope, node: NodeId) -> list[BlockedBridge]:
    capacity = s.group.peers[node].capacity
    if capacity is None:
        return []
    return [
        {"node": node, "bridge": each.bridge, "command": each.command, "certain": each.is_certain} for each in capacity.firewall
    ]


def _lost_uplinks(s: StatusScope, node: NodeId, cut_off: dict[str, str], most: int | None) -> list[LostUplink]:
    """Return the failed devices of a member that any VM needs, each with the VMs that use it there."""
    users = dict[str, list[str]]()
    for name, row in s.replica.ledger.placements.items() if cut_off else ():
        for device in {cut_off[need] for need in needs.resources_of(row.vm) & cut_off.keys()}:
            names = users.setdefault(device, [])
            if row.on and row.node == node:
                names.append(name)
    return [
        {
            "node": node,
            "device": device,
            "why": networks.why_device_is_cut_off(s, node, device),
            "count": len(vms),
            "vms": sorted(vms)[:most],
        }
        for device, vms in sorted(users.items())
    ]
