"""What the libvirt networks of VMs are on each member, and which of them do not follow a VM to another node."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from corolistener.answers import vms as answers
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.needs import resources_of
from corolistener.core.model.vm import Network, Vm
from corolistener.core.placement import planner
from corolistener.ids import NodeId

NAMES_MOST = 20
Meanings = Mapping[str, list[answers.Network]]
"""For each need, one entry for each thing that it is on some members."""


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
