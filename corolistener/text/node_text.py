"""The state of a node in a word or two, for every view."""

from corolistener.answers.diagnosis import Answers
from corolistener.answers.status import Node

OFF = {"farewell": "shut down", "agent": "off", "watchdog": "off", "operator": "off"}
"""The state of an absent node, by its proof. After any other proof it may still have power."""


def describe_state(node: Node, answers: Answers, level: str = "") -> str:
    """Return whether the node is a member, or else what is known about it. `level`: that of its most urgent problem."""
    if not node["member"]:
        return _describe_absence(node, answers)
    if "disallowed" in node["why"]:
        return "disallowed"
    carriers = answers["vms"]["nodes"] if "vms" in answers else []
    carrier = next((each for each in carriers if each["id"] == node["id"]), None)
    if carrier is None or (maintenance := carrier["maintenance"]) is None:
        return "degraded" if level in ("error", "warning") else "online"
    if maintenance["leaving"]:
        return "leaving"
    return "draining" if maintenance["drained"] and carrier["vms"] else "in maintenance"


def _describe_absence(node: Node, answers: Answers) -> str:
    if "refused_protocol" in node:
        return "too old"
    if node.get("held"):
        return "held"
    if node["status"] == "joined":
        return "without a daemon"
    if not answers["quorate"]:
        return "unreachable"
    return OFF.get(proof_kind(node, answers), "lost")


def proof_kind(node: Node, answers: Answers) -> str:
    """Return the kind of proof that an absent node runs nothing, or ''."""
    for each in answers["proven"]:
        if each["node"] == node["id"]:
            return each["proof"]
    return "farewell" if node.get("farewell") else ""
