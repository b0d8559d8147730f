"""The state of a node in a word or two, for every view."""

from corolistener.answers.diagnosis import Answers
from corolistener.answers.status import Node
from corolistener.answers.vms import Carrier, VmCounts
from corolistener.text import vm_text

OFF = {"farewell": "shut down", "agent": "off", "watchdog": "off", "operator": "off"}
"""The state of an absent node, by its proof. After any other proof it may still have power."""
UNSETTLED = "it is not known yet whether the other nodes can do without it"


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
    if maintenance["drained"] and carrier["vms"]:
        return "draining"
    return "drained" if maintenance["drained"] and not why_must_stay_on(carrier, answers["vms"]) else "in maintenance"


def why_must_stay_on(carrier: Carrier, vms: VmCounts) -> str:
    """Return why a node in maintenance is not safe to switch off, or ''."""
    names = vm_text.node_names(vms["nodes"])
    left = [each for each in vms["unprotected_by_node"] if each["node"] == carrier["id"]]
    reasons = []
    if count := carrier["vms"]:
        reasons.append(f"{vm_text.format_count(count)} {'is' if count == 1 else 'are'} still there")
    for each in left:
        if each["count"]:
            verb = "runs there, and is" if each["count"] == 1 else "run there, and are"
            reasons.append(f"{vm_text.join_unprotected(each, len(each['vms']))} still {verb} not protected")
    reasons += vm_text.unknown_vm_lines(left, names)
    for gap in carrier.get("needed_for", ()):
        reasons.append(UNSETTLED if gap["why"] == "not-known-yet" else f"without it, {vm_text.gap_cost(gap, names)}")
    return "; ".join(reasons)


def describe_maintenance(carrier: Carrier, vms: VmCounts) -> str:
    """Return that a member is in maintenance, and whether it may be switched off."""
    name = vm_text.node_names([carrier])[carrier["id"]]
    if not carrier["here"]:
        return f"{name} is in maintenance"
    if why := why_must_stay_on(carrier, vms):
        return f"{name} is in maintenance, but not safe to switch off: {why}"
    is_drained = carrier["maintenance"] is not None and carrier["maintenance"]["drained"]
    return f"{name} is {'drained' if is_drained else 'in maintenance'}, and safe to switch off"


def describe_votes(answers: Answers) -> str:
    """Return who is present, such as `2 of 2 nodes, and the heartbeat disk`."""
    members = sum(node["member"] and "disallowed" not in node["why"] for node in answers["nodes"])
    text = f"{members} of {len(answers['nodes'])} nodes"
    if "arbiter" in answers and answers["arbiter"]["state"] in ("ready", "won"):
        text += ", and the heartbeat disk"
    return text if answers["quorate"] else f"NO quorum, with {text}"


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
