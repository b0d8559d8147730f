"""Decides whether one node's corosync.conf must give way to the file of the other nodes. Pure
functions.

The node needs the same file from more than half of all nodes, so neither node of a pair gives way. It keeps a copy of its own.

- A file stays if it differs only in settings that cannot break the ring, or if the daemon itself has stored it. So does a file
  with a higher config_version that cuts no link.
- A file that lacks a node, or has another address or other encryption, is replaced. corosync is restarted by SIGTERM, because a
  request to reload would travel through the stalled ring.
- A file with other votes, timers or additional nodes, or with a syntax error, is replaced, and corosync reloads.
"""

from collections.abc import Mapping

from corolistener.confchange.reading import config_id
from corolistener.core.model.config import ConfigId
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.successor import same_for_ring
from corolistener.coroconf.tree import parse
from corolistener.errors import ConfigError
from corolistener.ids import NodeId

CRYPTO = tuple(f"totem.{key}" for key in ("key", "keyfile", "secauth", "crypto_model", "crypto_cipher", "crypto_hash"))


def nodes_with_prevailing_file(
    own: bytes, others: Mapping[NodeId, bytes], me: NodeId, known: ConfigId | None = None
) -> tuple[NodeId, ...]:
    """Return the nodes whose file must replace the file `own` of node `me`; () if `own` stays. Use the first node's text.

    `others` are valid files. `known` is the file that the daemon last stored or accepted, or None outside the daemon.
    """
    for text in others.values():
        holders = [node for node, each in others.items() if _are_equivalent(text, each)]
        listed = {node.nodeid for node in read_facts(parse(text)).nodes}
        if me in listed and 2 * len(listed.intersection(holders) - {me}) > len(listed):
            holders.sort(key=lambda node: (config_id(others[node]) != known, node))
            return tuple(holders) if _must_give_way(own, others[holders[0]], known) else ()
    return ()


def _are_equivalent(one: bytes, other: bytes) -> bool:
    return config_id(one).version == config_id(other).version and same_for_ring(one, other)


def _must_give_way(own: bytes, theirs: bytes, known: ConfigId | None) -> bool:
    """Return whether `own` is a damaged copy of `theirs`, and not a step in a change of the cluster's file."""
    common = config_id(theirs)
    try:
        mine = config_id(own)
    except ConfigError:
        return common == known
    if same_for_ring(own, theirs):
        return False
    if mine.version == common.version:
        return True
    # The cluster may adopt a manual edit with a higher version, but not if the edit has already broken the ring.
    return known not in (None, mine) and (mine.version < common.version or may_cut_links(own, theirs))


def may_cut_links(own: bytes, theirs: bytes) -> bool:
    """Return whether a corosync that has loaded `own` may be unable to exchange packets with a node that uses `theirs`."""
    try:
        mine = parse(own)
        common = parse(theirs)
        addresses = {node.nodeid: node.addresses for node in read_facts(mine).nodes}
    except ConfigError:
        return False  # corosync does not load such a file
    moved = any(addresses.get(node.nodeid) != node.addresses for node in read_facts(common).nodes)
    return moved or any(mine.get(key) != common.get(key) for key in CRYPTO)
