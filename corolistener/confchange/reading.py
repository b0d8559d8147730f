"""Reads what the core needs from a corosync.conf. Imports little, because every view of the history uses it."""

import hashlib

from corolistener.core.model.config import Cluster, ConfigId, NodeEntry
from corolistener.coroconf.facts import Facts, NodeFacts, read_facts
from corolistener.coroconf.tree import encoded, parse


def config_id(text: bytes, path: str = "corosync.conf") -> ConfigId:
    """Return the ConfigId (version and checksum) of a corosync.conf. Raises ConfigError if it cannot be parsed."""
    return parse_cluster(text, path).id


def parse_cluster(text: bytes, path: str = "corosync.conf") -> Cluster:
    """Return the facts of a corosync.conf that the core needs. Raises ConfigError if it cannot be parsed."""
    return cluster_from_facts(read_facts(parse(text, path)), text)


def cluster_from_facts(facts: Facts, text: bytes) -> Cluster:
    """Return the facts that the core needs from a corosync.conf that is already parsed."""
    return Cluster(
        id=ConfigId(facts.config_version, hashlib.sha256(text).hexdigest()),
        name=_replace_invalid_utf8(facts.cluster_name),
        nodes=tuple(sorted((_node_entry(node) for node in facts.nodes), key=lambda node: node.id)),
        ports=facts.ports,
        device=facts.device_votes,
        arbiter=facts.arbiter,
    )


def _node_entry(node: NodeFacts) -> NodeEntry:
    address = node.addresses[0] if node.addresses else ""
    return NodeEntry(
        node.nodeid, _replace_invalid_utf8(node.name), _replace_invalid_utf8(address), node.prio, node.replication, node.votes
    )


def _replace_invalid_utf8(text: str) -> str:
    """Return `text` with invalid UTF-8 bytes from corosync.conf replaced, so that the text can be sent and printed."""
    return encoded(text).decode("utf-8", "replace")
