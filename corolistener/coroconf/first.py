"""Builds the initial corosync.conf of a new cluster from the shipped example. Only one of the example's three nodes is kept."""

from collections.abc import Sequence

from corolistener.coroconf.addresses import is_loopback
from corolistener.coroconf.edit import add_section, set_value
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.rewrite import NodeSpec, with_node_added, with_node_edited, with_node_removed
from corolistener.coroconf.tree import parse

PRIORITY = 100
"""The priority of the first node. Nodes that join later get priority 0, so the first node stays master."""


def first_file(example: bytes, cluster: str, name: str, addresses: Sequence[str], path: str, nodeid: int = 0) -> bytes:
    """Return `example`, edited for a new cluster with this machine as its only node.

    - `cluster`: the name of the cluster.
    - `name`: the name of the node.
    - `addresses`: the node's ring addresses, one for each link. Every link gets the timers of the example's link 0.
    - `path`: the file name to show in error messages.
    - `nodeid`: the id of the node. With 0, it keeps the id of the example's first node.

    Raises ConfigError if a value cannot be written.
    """
    me, *others = read_facts(parse(example, path)).nodes
    for node in others:
        example = with_node_removed(example, node.nodeid, path)
    rings = {f"ring{link}_addr": address for link, address in enumerate(addresses)}
    document = parse(with_node_edited(example, me.nodeid, {**rings, "name": name, "prio": str(PRIORITY)}, path), path)
    document = set_value(document, document.sections("nodelist.node")[0], "nodeid", str(nodeid or me.nodeid))
    # With two_node, the first node keeps quorum while the second node joins. Adding a third node switches two_node off.
    for section, key, value in (("totem", "cluster_name", cluster), ("quorum", "two_node", "1")):
        document = set_value(document, document.sections(section)[0], key, value)
    for model in document.sections("totem.interface")[:1]:
        timers = [(each.key, each.value) for each in model.entries if each.key.startswith("knet_ping_")]
        for link in range(1, len(addresses)):
            document = add_section(document, document.sections("totem")[0], "interface", [("linknumber", str(link)), *timers])
    return document.to_bytes()


def pool_file(example: bytes, addresses: Sequence[str], path: str) -> bytes:
    """Return `example`, edited for a pool of xapi with these hosts, in any order. Raises ConfigError.

    Each host writes this file by itself, so the ids must be the same in every release.
    """
    first, *others = sorted(addresses)
    text = first_file(example, "xapi", "host1", [first], path)
    me = read_facts(parse(text, path)).nodes[0].nodeid
    for number, address in enumerate(others, 1):
        text = with_node_added(text, NodeSpec(me + number, (address,), f"host{number + 1}"), path)
    return text


def is_distributions(facts: Facts) -> bool:
    """Return whether corosync.conf is a Linux distribution's default file, in which all ring addresses are
    loopback addresses."""
    return all(is_loopback(address) for node in facts.nodes for address in node.addresses)
