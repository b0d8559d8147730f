"""Finds settings that let two partitions be quorate at once, or let a partition be quorate without a majority of all votes.

corolistener never acts in a partition without that majority, even if corosync reports the partition as quorate (safety
rule 3). So these settings do not have the intended effect, and most of them are errors.
"""

from collections.abc import Iterator

from corolistener.coroconf.problems import Problem, error, info, line_of, number, warning
from corolistener.coroconf.tree import Document, Section

NOTHING = "corolistener does not act in a partition without a majority of all votes"


def claim_problems(document: Document) -> Iterator[Problem]:
    """Report settings that could let two partitions of the cluster be quorate at the same time."""
    nodes = document.sections("nodelist.node")
    device = bool(document.get("quorum.device.model"))
    yield from _expected_votes_problems(document, nodes, device)
    if number(document, "quorum.last_man_standing"):
        why = f"last_man_standing allows two quorate partitions: {NOTHING}; write last_man_standing: 0, or remove the line"
        yield error(line_of(document, "quorum.last_man_standing"), "claim-last-man-standing", why)
    if number(document, "quorum.allow_downscale"):
        why = f"allow_downscale expects fewer votes after nodes have left: {NOTHING}; write allow_downscale: 0"
        yield error(line_of(document, "quorum.allow_downscale"), "claim-allow-downscale", why)
    if number(document, "quorum.two_node") and len(nodes) == 2 and not device:
        why = "two_node: each node is quorate alone, so no timeout proves that the other is down: failover needs fence agents"
        yield info(line_of(document, "quorum.two_node"), "claim-two-node", why)
    if number(document, "quorum.auto_tie_breaker") and not device:
        even = sum(_node_votes(node) for node in nodes) % 2 == 0
        why = f"auto_tie_breaker makes half of the votes quorate: {NOTHING}, so the winning half is blocked too"
        line = line_of(document, "quorum.auto_tie_breaker")
        yield (
            warning(line, "claim-auto-tie-breaker", f"{why}; add a node or a quorum device")
            if even
            else info(line, "claim-auto-tie-breaker", "auto_tie_breaker changes nothing: the number of all votes is odd")
        )


def _expected_votes_problems(document: Document, nodes: tuple[Section, ...], device: bool) -> Iterator[Problem]:
    """Report an error if expected_votes is lower than the sum of all votes, including the votes of the quorum device."""
    expected = number(document, "quorum.expected_votes")
    everything = sum(_node_votes(node) for node in nodes)
    most = everything + (number(document, "quorum.device.votes", max(0, everything - 1)) if device else 0)
    if nodes and 0 < expected < most:
        what = f"all nodes{' and the quorum device' if device else ''} have {most} votes"
        why = f"expected_votes is {expected}, and {what}: two partitions could be quorate at once, and {NOTHING}"
        yield error(
            line_of(document, "quorum.expected_votes"), "claim-expected-votes", f"{why}; write {most}, or remove the line"
        )


def _node_votes(node: Section) -> int:
    value = node.get("quorum_votes")
    return int(value) if value is not None and value.isascii() and value.isdigit() else 1
