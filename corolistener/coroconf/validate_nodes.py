"""Finds problems in the nodelist and in the vote counts."""

import re
from collections.abc import Iterator

from corolistener.coroconf import addresses
from corolistener.coroconf.facts import LINKS, NodeFacts, read_node, without_nodeid
from corolistener.coroconf.problems import Problem, error, info, line_of, number, warning
from corolistener.coroconf.tree import Document, Section
from corolistener.coroconf.validate_addresses import address_problems
from corolistener.errors import ConfigError

HOST_NAME = addresses.HOST_NAME
DOTTED = re.compile(r"[0-9.]+")
"""For programs: patterns of a host name, and of a text of digits and dots. The checks use coroconf.addresses."""
KNET_NODEID_MAX = 65535
"""The highest nodeid with knet. knet has 65536 host ids, and id 0 cannot be a node."""


def node_problems(document: Document) -> list[Problem]:
    """Return the problems of the nodelist, and of the vote settings in the quorum section that must match the nodelist."""
    sections = document.sections("nodelist.node")
    if not sections:
        return [error(line_of(document, "nodelist."), "nodelist", "the nodelist is missing or empty: corosync 3 needs one")]
    found = list(_second_nodelist_problems(document))
    nodes: list[NodeFacts] = []
    nameless = without_nodeid(document)
    for section in sections:
        found += _node_section_problems(document, section)
        if section.line in nameless:
            found.append(error(section.line, "node", nameless[section.line]))
            continue
        try:
            nodes.append(read_node(document, section))
        except ConfigError as refused:
            found.append(error(refused.line, "node", refused.why))
    found += [*_duplicate_node_problems(nodes), *_node_link_problems(document, sections), *address_problems(document, sections)]
    if len(nodes) == len(sections):
        found += _vote_problems(document, nodes)
    return found


def _second_nodelist_problems(document: Document) -> Iterator[Problem]:
    lists = [each for each in document.sections("nodelist") if any(sub.name == "node" for sub in each.subsections)]
    for again in lists[1:]:
        why = f"these nodes overwrite the nodes of the nodelist in line {lists[0].line}"
        yield error(again.line, "nodelist", why)


def _node_section_problems(document: Document, section: Section) -> Iterator[Problem]:
    nodeid = section.entry("nodeid")
    knet = (document.get("totem.transport") or "knet") == "knet"
    if knet and nodeid is not None and nodeid.value.isdecimal() and int(nodeid.value) > KNET_NODEID_MAX:
        yield error(nodeid.line, "node", f"with knet a nodeid is {KNET_NODEID_MAX} at most")
    if section.get("ring0_addr") is None:
        yield error(section.line, "node-address", "a node without ring0_addr is ignored and unreachable")


def _duplicate_node_problems(nodes: list[NodeFacts]) -> Iterator[Problem]:
    """Report duplicate node ids and node names."""
    seen: dict[tuple[str, str], int] = {}
    for node in nodes:
        for claim in (("nodeid", str(node.nodeid)), ("name", node.name)):
            if claim in seen:
                what = f"the {claim[0]} {claim[1]!r} is already used by the node in line {seen[claim]}"
                yield error(node.line, f"duplicate-{claim[0]}", what)
            elif claim[1]:
                seen[claim] = node.line


def _node_link_problems(document: Document, sections: tuple[Section, ...]) -> Iterator[Problem]:
    transport = document.get("totem.transport") or "knet"
    links = [tuple(link for link in range(LINKS) if section.get(f"ring{link}_addr")) for section in sections]
    for section, own in zip(sections, links, strict=True):
        if own and own != links[0]:
            yield error(
                section.line,
                "node-links",
                f"this node has links {_format_link_numbers(own)}, but the first node has {_format_link_numbers(links[0])}",
            )
        if len(own) > 1 and transport in ("udp", "udpu"):
            yield error(section.line, "node-links", f"transport {transport} has one link only")
        if section.get("name") is not None:
            continue
        if len(own) > 1:
            yield error(section.line, "node-name", "with more than one link every node needs a name")
        else:
            yield info(section.line, "node-name", "a node without a name: corosync identifies it by its address")


def _format_link_numbers(links: tuple[int, ...]) -> str:
    return ", ".join(map(str, links)) or "none"


def _vote_problems(document: Document, nodes: list[NodeFacts]) -> Iterator[Problem]:
    expected = number(document, "quorum.expected_votes")
    total = sum(node.votes for node in nodes)
    votes = total + (number(document, "quorum.device.votes") if document.get("quorum.device.model") else 0)
    if expected and expected != votes:
        why = f"expected_votes is {expected} and overrides the sum of the votes, which is {votes}"
        yield warning(line_of(document, "quorum.expected_votes"), "expected-votes", why)
    if number(document, "quorum.two_node") and len(nodes) > 2:  # a single node may set two_node, so that a second can join
        why = f"two_node is for two nodes, the nodelist has {len(nodes)}"
        yield warning(line_of(document, "quorum.two_node"), "two-node", why)
    last_standing = number(document, "quorum.last_man_standing") and not number(document, "quorum.wait_for_all")
    if last_standing and number(document, "quorum.auto_tie_breaker") and total % 2:
        why = f"corosync does not start with auto_tie_breaker, last_man_standing and {total} votes unless wait_for_all is set"
        yield error(line_of(document, "quorum.auto_tie_breaker"), "auto-tie-breaker", why)
    if document.get("quorum.device.model") and document.get("quorum.device.votes") is None and total != len(nodes):
        why = "not all nodes have one vote, so quorum.device.votes must be set"
        yield error(line_of(document, "quorum.device.model"), "quorum-device", why)
