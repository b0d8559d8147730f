"""Adapts the corosync.conf of an existing cluster for use with corolistener."""

from corolistener.coroconf.addresses import parsed
from corolistener.coroconf.edit import remove
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.first import PRIORITY
from corolistener.coroconf.problems import Problem, Severity
from corolistener.coroconf.rewrite import with_node_edited, with_priorities, with_setting, with_version
from corolistener.coroconf.tree import Document, parse
from corolistener.coroconf.validate import PROVIDER, problems
from corolistener.ids import NodeId

WRONG_VOTES = (
    "claim-last-man-standing",
    "claim-allow-downscale",
    "claim-auto-tie-breaker",
    "claim-expected-votes",
    "expected-votes",
    "two-node",
)
"""The codes of the vote problems that `import` fixes by removing the offending line. Most such lines would let two partitions
be quorate at once."""
NEEDED = (("totem", "version", "2"), ("quorum", "provider", PROVIDER))
"""The lines that corosync 3 needs, and that VMmanager's files lack: (section, key, value)."""


def startable(document: Document) -> tuple[Document, list[str]]:
    """Add the missing lines of NEEDED, which corosync reads only when it starts. Return the document and the changes."""
    changes = []
    for section, key, value in NEEDED:
        if document.get(f"{section}.{key}") is None:
            document = with_setting(document, section, key, value)
            changes.append(f"add {section}.{key}: {value}, which corosync 3 needs")
    return document, changes


def imported(document: Document, here: NodeId, host_name: str) -> tuple[Document, list[str]]:
    """Adapt an existing corosync.conf for corolistener. Return the new document, and a description of each change.

    `here` and `host_name` are this machine's node id and host name. Raises ConfigError for an error that only an administrator
    can correct.
    """
    document, changes = startable(document)
    while (wrong := _first_vote_problem(document)) is not None:
        entry = next(each for each in document.entries() if each.line == wrong.line)
        why = wrong.text.partition("; ")[0]  # omit the advice for administrators after the semicolon
        changes.append(f"remove {entry.path}: {entry.value} ({why})")
        document = remove(document, entry)
    document = _with_node_names(document, {here: host_name}, changes)
    document = _with_default_priorities(document, changes)
    if document.get("totem.config_version") is None:
        document = parse(with_version(document.to_bytes(), 1, document.path), document.path)
        changes.append("add totem.config_version, which every change increases")
    errors = [problem for problem in problems(document) if problem.severity is Severity.ERROR]
    if errors:
        raise document.refuse(0, f"{errors[0].text}; correct this first, as `corolistener check` says")
    return document, changes


def _first_vote_problem(document: Document) -> Problem | None:
    found = [each for each in problems(document) if each.severity is not Severity.INFO and each.line]
    return next((each for code in WRONG_VOTES for each in found if each.code == code), None)


def _with_node_names(document: Document, known: dict[NodeId, str], changes: list[str]) -> Document:
    """Add names to unnamed nodes. Use the node's first ring address if it is a host name; otherwise use the name in `known`.

    If neither source has a name, the node stays unnamed. Guessing is unsafe, because corosync identifies the local node by
    first looking for the machine's host name in the nodelist.
    """
    nodes = read_facts(document).nodes
    taken = {word for node in nodes for word in (node.name, *node.addresses)}
    for node in nodes:
        address = next(iter(node.addresses), "")
        name = address if address and parsed(address) is None else known.get(node.nodeid, "")
        if node.name or not name or (name in taken and name != address):
            continue
        document = parse(with_node_edited(document.to_bytes(), node.nodeid, {"name": name}, document.path), document.path)
        changes.append(f"add name: {name} to node {node.nodeid}")
    return document


def _with_default_priorities(document: Document, changes: list[str]) -> Document:
    """If no node has a priority, add priorities that keep the default order: the lowest id comes first."""
    nodes = sorted(read_facts(document).nodes, key=lambda node: node.nodeid)
    if any(node.prio for node in nodes):
        return document
    priorities: dict[int, int] = {node.nodeid: max(0, PRIORITY - place) for place, node in enumerate(nodes)}
    shown = ", ".join(f"{prio} to node {node}" for node, prio in priorities.items())
    changes.append(f"add prio: {shown}; the running node with the highest priority is master")
    return parse(with_priorities(document.to_bytes(), priorities, document.path), document.path)
