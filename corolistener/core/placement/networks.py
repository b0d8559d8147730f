"""What the networks of VMs are on each member, which bridges lack their card, and which networks do not follow a VM.

A bridge can boot without its card, for example when an upgrade renames the card. No running VM moves to such a bridge. A VM
that is down starts there if it fits nowhere else, but `plan` does not count on that. The comparison needs a member whose bridge
has its card. It omits Open vSwitch, and does not affect the choice of the master.

A host whose firewall certainly drops a bridge's packets gets no VM on that bridge. Its own VMs stay, and can start there.

A network that ends at the host is only pointed out. Its VMs still fail over, so no exit status changes, and nobody is notified.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from corolistener.answers import vms as answers
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.membership import presence
from corolistener.core.model.health import needs_behind_devices
from corolistener.core.model.needs import resources_of
from corolistener.core.model.vm import BridgeBlock, Capacity, Network, Vm
from corolistener.core.placement import planner
from corolistener.ids import NodeId

NAMES_MOST = 20
Meanings = Mapping[str, list[answers.Network]]
"""For each need, one entry for each thing that it is on some members."""


def bridges_without_card(s: LedgerScope) -> dict[NodeId, frozenset[str]]:
    """Return, for each member, its bridges that have no card although another member's bridge of that name has one.

    Unlike a lost uplink, this also finds a bridge that has had no card since the host booted.
    """
    reports = {node: s.group.peers[node].health for node in s.group.present}
    wired = frozenset(name for report in reports.values() for name in report.wired)
    return {node: wired.intersection(report.cardless) for node, report in reports.items()}


def cut_off_needs(s: LedgerScope) -> dict[NodeId, dict[str, str]]:
    """Return, for each member, the needs of VMs that do not reach the network there, each with the failed device."""
    found = {}
    for node, bridges in bridges_without_card(s).items():
        peer = s.group.peers[node]
        found[node] = needs_behind_devices(sorted(bridges), peer.networks) | peer.cut_off
    return found


def needs_lacking_only_a_card(s: LedgerScope) -> dict[NodeId, set[str]]:
    """Return, for each member with a capacity, the needs that are unmet only because a bridge lacks its card."""
    found = {}
    for node, cut_off in cut_off_needs(s).items():
        peer = s.group.peers[node]
        if peer.capacity is not None:
            found[node] = cut_off.keys() - peer.cut_off.keys() - peer.capacity.lacks
    return found


def why_device_is_cut_off(s: LedgerScope, node: NodeId, device: str) -> str:
    """Return why a device that `cut_off_needs` names does not reach the network."""
    if why := dict(s.group.peers[node].health.uplinks).get(device):
        return why
    wired = [other for other in s.group.present if device in s.group.peers[other].health.wired]
    return f"it has no network card, but the bridge of that name on {presence.node_name(s, wired[0])} has one"


def firewalled_needs(capacity: Capacity) -> dict[str, BridgeBlock]:
    """Return the needs of VMs whose packets the node's firewall certainly drops, each with its block."""
    blocks = {each.bridge: each for each in capacity.firewall if each.is_certain}
    return {need: blocks[bridge] for need, bridge in needs_behind_devices(blocks, capacity.networks).items()}


def networks_by_need(s: LedgerScope) -> Meanings:
    """Return what the members report about their networks."""
    nodes = defaultdict[Network, list[int]](list)
    for node in sorted(s.group.present):
        for network in s.group.peers[node].networks:
            nodes[network].append(node)
    found: dict[str, list[answers.Network]] = {}
    for network, there in nodes.items():
        entry = answers.Network(need=network.need, devices=list(network.devices), local=network.local, nodes=there)
        found.setdefault(network.need, []).append(entry)
    return found


def networks_of_vm(known: Meanings, vm: Vm) -> list[answers.Network]:
    """Return the networks that the VM uses."""
    return [each for need in sorted(known.keys() & resources_of(vm)) for each in known[need]]


def host_local_networks(s: LedgerScope) -> list[answers.LocalNetwork]:
    """Return the networks that end at the host, if a VM that should run uses them."""
    ending = [each for entries in networks_by_need(s).values() for each in entries if each["local"]]
    if not ending:
        return []
    users = defaultdict[str, list[Vm]](list)
    for row in s.replica.ledger.placements.values():
        for need in resources_of(row.vm) if row.on else ():
            users[need].append(row.vm)
    return [_with_users(each, users[each["need"]]) for each in ending if users[each["need"]]]


def local_networks_crossed(s: LedgerScope, placements: Iterable[planner.Placement]) -> list[answers.LocalNetwork]:
    """Return those of `host_local_networks` that a VM would leave or enter by these placements."""
    ends = defaultdict[str, set[NodeId]](set)
    for each in placements:
        for need in resources_of(each.vm):
            ends[need] |= {s.replica.ledger.placements[each.vm.name].node, each.node}
    return [each for each in host_local_networks(s) if not ends[each["need"]].isdisjoint(each["nodes"])]


def _with_users(network: answers.Network, vms: Collection[Vm]) -> answers.LocalNetwork:
    names: list[str] = sorted(vm.name for vm in vms)
    parts = list(planner.split_by_affinity({vm.name: vm for vm in vms}))
    return {**network, "count": len(names), "vms": names[:NAMES_MOST], "together": len(parts) == 1}
