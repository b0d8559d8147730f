"""The first corosync.conf of a cluster: the shipped example with one node in place of its three."""

from collections.abc import Sequence

from corolistener.coroconf.addresses import is_loopback
from corolistener.coroconf.edit import set_value
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.rewrite import with_node_edited, with_node_removed
from corolistener.coroconf.tree import parse

PRIORITY = 100
"""The priority of the first node. Nodes that join have priority 0, so the first node stays master."""


def first_file(example: bytes, cluster: str, name: str, addresses: Sequence[str], path: str) -> bytes:
    """Return the example file, edited for a cluster of this name with only this node. The node keeps the id of the example's
    first node. `addresses`: one for each link. `path`: the example's path. Raises ConfigError if a value cannot be written."""
    me, *others = read_facts(parse(example, path)).nodes
    for node in others:
        example = with_node_removed(example, node.nodeid, path)
    rings = {f"ring{link}_addr": address for link, address in enumerate(addresses)}
    document = parse(with_node_edited(example, me.nodeid, {**rings, "name": name, "prio": str(PRIORITY)}, path), path)
    # With two_node, the only node keeps its quorum while the second node joins. Adding a third node switches two_node off.
    for section, key, value in (("totem", "cluster_name", cluster), ("quorum", "two_node", "1")):
        document = set_value(document, document.sections(section)[0], key, value)
    return document.to_bytes()


def is_distributions(facts: Facts) -> bool:
    """Return whether this is the file that distributions install: all its ring addresses are loopback addresses."""
    return all(is_loopback(address) for node in facts.nodes for address in node.addresses)
