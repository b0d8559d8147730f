"""Functions for the cluster-wide changes of corosync.conf. They take and return bytes, and are deterministic.

Each function changes only the necessary bytes. Only `with_version` sets the version. The functions raise ConfigError if the
file is invalid, if a node is missing (or already exists), or if a value cannot be written. Adding or editing a node also raises
ConfigError if the change would introduce a new error.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from corolistener.coroconf.edit import add_section, remove, remove_section, replace_value, set_value, set_values
from corolistener.coroconf.facts import ARBITER, LINKS, VERSION_MAX, Facts, read_facts
from corolistener.coroconf.tree import Document, Section, parse
from corolistener.coroconf.validate import new_errors
from corolistener.errors import ConfigError

DEVICE_MS = 1500
DEVICE_SYNC_MS = 4000
"""A quorum device's `timeout` and `sync_timeout`. corosync's defaults are 10 s and 30 s, and the lease contains the latter."""
ARBITER_MS = 10_000
ARBITER_SYNC_MS = 2000
"""The same for the arbiter. The first outlasts a restart of the daemon. The second makes the lease outlast the ballot."""


@dataclass(frozen=True, slots=True)
class NodeSpec:
    """A node to add. `addresses` become ring0_addr, ring1_addr ... Fields that are None or empty are not written."""

    nodeid: int
    addresses: tuple[str, ...]
    name: str = ""
    prio: int | None = None
    replication: bool | None = None

    def pairs(self) -> list[tuple[str, str]]:
        """Return the node's keys and values, ordered as in VMmanager's sample corosync.conf."""
        pairs = [(f"ring{link}_addr", address) for link, address in enumerate(self.addresses)]
        pairs.append(("nodeid", str(self.nodeid)))
        if self.name:
            pairs.append(("name", self.name))
        if self.prio is not None:
            pairs.append(("prio", str(self.prio)))
        if self.replication is not None:
            pairs.append(("replication", "on" if self.replication else "off"))
        return pairs


def with_version(data: bytes, version: int, path: str = "corosync.conf") -> bytes:
    """Return the file with totem.config_version set to `version`. The key and the totem section are added if missing."""
    document = with_setting(parse(data, path), "totem", "config_version", str(version))
    document.integer("totem.config_version", 0, VERSION_MAX)
    return document.to_bytes()


def with_priorities(data: bytes, priorities: Mapping[int, int], path: str = "corosync.conf") -> bytes:
    """Return the file with these priorities (nodeid -> `prio`). A `prio` line whose value does not change is left untouched."""
    document = parse(data, path)
    facts = read_facts(document)
    for nodeid in sorted(set(priorities) - {node.nodeid for node in facts.nodes}):
        raise ConfigError(path, 0, f"no node {nodeid} in the nodelist")
    sections = {section.line: section for section in document.sections("nodelist.node")}
    changed = [(sections[node.line], priorities.get(node.nodeid, node.prio), node.prio) for node in facts.nodes]
    document = set_values(document, "prio", [(section, str(prio)) for section, prio, old in changed if prio != old])
    read_facts(document)  # refuses an invalid priority
    return document.to_bytes()


def with_node_added(data: bytes, node: NodeSpec, path: str = "corosync.conf") -> bytes:
    """Return the file with a node appended to the nodelist. If expected_votes is set, it increases by the node's votes.

    Adding a third node switches two_node off, because corosync does not allow that option with more than two nodes.
    """
    before = parse(data, path)
    facts = read_facts(before)
    _validate_new_node(before, facts, node)
    document = before
    if not document.sections("nodelist"):
        document = add_section(document, document.root, "nodelist", ())
    lists = document.sections("nodelist")
    within = next((each for each in lists if any(sub.name == "node" for sub in each.subsections)), lists[-1])
    document = add_section(document, within, "node", node.pairs())
    return _require_no_new_errors(before, _with_votes_adjusted(document, facts)).to_bytes()


def with_node_removed(data: bytes, nodeid: int, path: str = "corosync.conf") -> bytes:
    """Return the file without this node's section. If expected_votes is set, it decreases by the node's votes.

    If two nodes remain, two_node is switched on. If one node remains, the option stays as it is, so that this node keeps its
    quorum while a new node joins. Removing the last node raises ConfigError.
    """
    document = parse(data, path)
    section = _node_section(document, nodeid)
    facts = read_facts(document)
    if len(facts.nodes) == 1:
        raise document.refuse(section.line, f"node {nodeid} is the last node of the cluster")
    return with_two_node(_with_votes_adjusted(remove_section(document, section), facts)).to_bytes()


def with_two_node(document: Document) -> Document:
    """Switch two_node on if the file lists two nodes with one vote each, and has no other option that decides a tie."""
    facts = read_facts(document)
    tied = [node.votes for node in facts.nodes] == [1, 1] and not (facts.qdevice or facts.auto_tie_breaker)
    return with_setting(document, "quorum", "two_node", "1") if tied else document


def with_device(data: bytes, host: str, port: int, tls: bool, path: str = "corosync.conf") -> bytes:
    """Return the file with a quorum device of one vote, whose corosync-qnetd runs on `host`. It replaces an earlier device.

    expected_votes is removed, because corosync does not start if that number leaves a device fewer than two nodes.
    """
    document = _without_device_and_expected(parse(data, path))
    if read_facts(document).two_node:
        document = with_setting(document, "quorum", "two_node", "0")
    device = {"model": "net", "votes": "1", "timeout": str(DEVICE_MS), "sync_timeout": str(DEVICE_SYNC_MS)}
    net = {"host": host, "port": str(port), "algorithm": "ffsplit", "tls": "required" if tls else "off"}
    document = add_section(document, document.sections("quorum")[-1], "device", device.items())
    return add_section(document, document.sections("quorum.device")[-1], "net", net.items()).to_bytes()


def without_device(data: bytes, path: str = "corosync.conf") -> bytes:
    """Return the file without a quorum device. Two nodes get two_node. So does one node, so that a second can join."""
    document = _without_device_and_expected(parse(data, path))
    facts = read_facts(document)
    if len(facts.nodes) == 1 and not facts.auto_tie_breaker:
        return with_setting(document, "quorum", "two_node", "1").to_bytes()
    return with_two_node(document).to_bytes()


def _without_device_and_expected(document: Document) -> Document:
    """Return the document without quorum.device and expected_votes. corosync then counts the votes in the nodelist."""
    while sections := document.sections("quorum.device"):
        document = remove_section(document, sections[-1])
    while (entry := document.entry("quorum.expected_votes")) is not None:
        document = remove(document, entry)
    return document


def with_arbiter(data: bytes, on: bool, path: str = "corosync.conf") -> bytes:
    """Return the file with the heartbeat disk as its quorum device, or without a device. One or two nodes then get two_node."""
    document = _without_device_and_expected(parse(data, path))
    facts = read_facts(document)
    if not on:
        return (with_setting(document, "quorum", "two_node", "1") if len(facts.nodes) <= 2 else document).to_bytes()
    if facts.two_node:
        document = with_setting(document, "quorum", "two_node", "0")
    device = {"model": ARBITER, "votes": "1", "timeout": str(ARBITER_MS), "sync_timeout": str(ARBITER_SYNC_MS)}
    return add_section(document, document.sections("quorum")[-1], "device", device.items()).to_bytes()


def with_node_edited(data: bytes, nodeid: int, changes: Mapping[str, str | None], path: str = "corosync.conf") -> bytes:
    """Return the file with `changes` applied to the node's keys, in the given order. A value of None removes the key.

    If quorum_votes changes and expected_votes is set, expected_votes changes by the same amount. The nodeid cannot be edited,
    because it identifies the node.
    """
    before = document = parse(data, path)
    facts = read_facts(document)
    if "nodeid" in changes:
        raise ConfigError(path, 0, f"the nodeid of node {nodeid} cannot be changed: remove the node and add another")
    for key, value in changes.items():
        document = _with_key_set_or_removed(document, _node_section(document, nodeid), key, value)
    return _require_no_new_errors(before, _with_votes_adjusted(document, facts)).to_bytes()


def with_addresses(data: bytes, nodeid: int, addresses: Sequence[str], path: str = "corosync.conf") -> bytes:
    """Return the file with new ring addresses for a node, one for each of its links.

    A name that is the node's old address changes too, because corosync also finds its own entry by resolving the names.
    """
    section = _node_section(parse(data, path), nodeid)
    old = {key: value for link in range(LINKS) if (value := section.get(key := f"ring{link}_addr"))}
    if len(addresses) != len(old):
        raise ConfigError(path, section.line, f"node {nodeid} has {','.join(old.values())}: give one address for each link")
    changes = dict(zip(old, addresses, strict=True))
    if key := next((key for key in old if old[key] == section.get("name")), ""):
        changes["name"] = changes[key]
    return with_node_edited(data, nodeid, changes, path)


def _with_key_set_or_removed(document: Document, section: Section, key: str, value: str | None) -> Document:
    if value is not None:
        return set_value(document, section, key, value)
    while (entry := section.entry(key)) is not None:
        document = remove(document, entry)
        section = next(other for other in document.sections(section.path) if other.line == section.line)
    return document


def with_setting(document: Document, name: str, key: str, value: str) -> Document:
    """Set `key` to `value` in the section `name`.

    If the key exists, update its effective (last) entry. Otherwise add it to the last section of that name, or to a new
    section.
    """
    entry = document.entry(f"{name}.{key}")
    if entry is not None:
        return replace_value(document, entry, value)
    sections = document.sections(name)
    if sections:
        return set_value(document, sections[-1], key, value)
    return add_section(document, document.root, name, ((key, value),))


def _node_section(document: Document, nodeid: int) -> Section:
    """Return the node's section. Raises ConfigError if the node is not listed, or if the file is invalid."""
    node = read_facts(document).node(nodeid)
    if node is None:
        raise ConfigError(document.path, 0, f"no node {nodeid} in the nodelist")
    return next(section for section in document.sections("nodelist.node") if section.line == node.line)


def _validate_new_node(document: Document, facts: Facts, node: NodeSpec) -> None:
    present = facts.node(node.nodeid)
    if present is not None:
        raise document.refuse(present.line, f"node {node.nodeid} is already in the nodelist")
    if not 1 <= len(node.addresses) <= LINKS:
        raise ConfigError(document.path, 0, f"node {node.nodeid} needs 1 to {LINKS} addresses")


def _require_no_new_errors(before: Document, after: Document) -> Document:
    """Return `after`. Raises ConfigError if the file `after` has an error that the file `before` does not have."""
    for problem in new_errors(before, after):
        raise after.refuse(problem.line, problem.text)
    return after


def _with_votes_adjusted(document: Document, before: Facts) -> Document:
    """Update expected_votes and two_node after a change of the nodelist. Raises ConfigError if the result is invalid."""
    after = read_facts(document)
    votes = sum(node.votes for node in after.nodes) - sum(node.votes for node in before.nodes)
    if before.expected_votes is not None and votes:
        document = with_setting(document, "quorum", "expected_votes", str(max(1, before.expected_votes + votes)))
    if before.two_node and len(before.nodes) != len(after.nodes) > 2:
        document = with_setting(document, "quorum", "two_node", "0")
    return document
