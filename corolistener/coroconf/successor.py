"""Compares an old and a new corosync.conf: whether the new file is acceptable, whether it needs a reload, and what differs."""

from difflib import unified_diff

from corolistener.coroconf.accept import refusals
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.rewrite import with_node_removed
from corolistener.coroconf.tree import Section, decoded, parse
from corolistener.coroconf.validate import new_errors
from corolistener.errors import ConfigError

UNREAD = frozenset(("totem.config_version", "nodelist.node.prio", "nodelist.node.replication", "ihttpd"))
"""Keys and sections that do not affect how corosync runs. This includes config_version, which corosync uses only to detect
outdated nodes."""
HARMLESS = UNREAD | {"logging", "totem.miss_count_const"}
TIE_BREAK = frozenset(("quorum.two_node", "quorum.device", "quorum.expected_votes"))


def validate_successor(old: bytes | None, new: bytes, own_nodeid: int, path: str = "corosync.conf") -> Facts:
    """Check that the file `new` may replace `old` on node `own_nodeid`, and return the facts of `new`. Raises ConfigError.

    `new` must be valid and contain this node. Compared with `old`, it must have the same cluster name, a higher config_version
    and no new errors (see `validate`). `old` is None if the node has no file yet.
    """
    document = parse(new, path)
    facts = read_facts(document)
    for refusal in refusals(document):
        raise document.refuse(refusal.line, refusal.why)
    if facts.node(own_nodeid) is None:
        raise ConfigError(path, 0, f"this node, {own_nodeid}, is not in the nodelist")
    if old is None:
        return facts
    before = read_facts(parse(old, path))
    if facts.cluster_name != before.cluster_name:
        line = getattr(document.entry("totem.cluster_name"), "line", 0)
        raise document.refuse(line, f"another cluster: the name is {facts.cluster_name!r}, not {before.cluster_name!r}")
    if facts.config_version <= before.config_version:
        line = getattr(document.entry("totem.config_version"), "line", 0)
        raise document.refuse(
            line, f"config_version {facts.config_version} is not higher than {before.config_version}, the present one"
        )
    for problem in new_errors(parse(old, path), document):
        raise document.refuse(problem.line, problem.text)
    return facts


def same_for_corosync(old: bytes, new: bytes) -> bool:
    """Whether both files are equivalent for corosync, except for the version. Raises ConfigError if a file cannot be parsed."""
    return _comparable_content(parse(old).root) == _comparable_content(parse(new).root)


def same_for_ring(old: bytes, new: bytes) -> bool:
    """Whether the files differ only in settings that cannot break the ring. Raises ConfigError if a file cannot be parsed."""
    return _comparable_content(parse(old).root, HARMLESS) == _comparable_content(parse(new).root, HARMLESS)


def only_removes_nodes(old: bytes, new: bytes) -> bool:
    """Whether `new` is `old` without some nodes, apart from what cannot break the ring. Raises ConfigError."""
    listed = {node.nodeid for node in read_facts(parse(new)).nodes}
    removed = [node.nodeid for node in read_facts(parse(old)).nodes if node.nodeid not in listed]
    for nodeid in removed:
        old = with_node_removed(old, nodeid)
    return bool(removed) and same_for_ring(old, new)


def needs_no_probation(old: bytes, new: bytes) -> bool:
    """Whether the loss of a node must not roll this change back. Raises ConfigError if a file cannot be parsed.

    That holds for a change that cannot break the ring, and for a change between two_node and a quorum device. After a cut, the
    node without the device's vote would roll back to two_node, and so give itself a quorum.
    """
    before = parse(old)
    after = parse(new)
    was = read_facts(before)
    facts = read_facts(after)
    counted = facts.expected_votes in (None, sum(node.votes for node in facts.nodes) + facts.device_votes)
    if was.qdevice != facts.qdevice and counted:
        return _comparable_content(before.root, HARMLESS | TIE_BREAK) == _comparable_content(after.root, HARMLESS | TIE_BREAK)
    return same_for_ring(old, new)


def _comparable_content(section: Section, ignored: frozenset[str] = UNREAD) -> list[object]:
    """Return the (name, value) pairs of a section in file order, except `ignored`. A subsection becomes a nested list."""
    return [
        (item.name, _comparable_content(item, ignored)) if isinstance(item, Section) else (item.key, item.value)
        for item in section.items
        if item.path not in ignored
    ]


def diff(old: bytes, new: bytes, old_name: str = "old", new_name: str = "new") -> str:
    """A unified diff as text, empty if nothing changed. Control characters and bytes that are not UTF-8 are escaped."""
    return "\n".join(unified_diff(_printable_lines(old), _printable_lines(new), old_name, new_name, lineterm=""))


def _printable_lines(data: bytes) -> list[str]:
    return ["".join(map(_escape_unprintable, decoded(line))) for line in data.split(b"\n")]


def _escape_unprintable(letter: str) -> str:
    return letter if letter == "\t" or letter.isprintable() else repr(letter)[1:-1]
