"""The sentences of `disarm` and `arm`."""

from collections.abc import Iterable, Iterator

from corolistener.answers.changes import Armed, Followed
from corolistener.answers.status import Status
from corolistener.text import hold_text, render, vm_text

FINDINGS = {
    "elsewhere": "is on a node where it does not belong: destroy that instance, or see `corolistener why vm NAME`",
    "unseen": "should run, but its node is absent or its hypervisor does not answer",
    "down": "should run, but does not: the cluster starts it",
    "paused": "is paused, and not by its user: the cluster resumes it",
    "moving": "was being moved: the cluster ends the move",
    "shut-down": "was shut down by its user: it stays off",
    "started": "was off, and has been started: the cluster keeps it running",
    "new": "is new: the cluster adopts it",
}
"""The text for each way in which a VM can differ from the ledger (core/status/comparison)."""
UNSEEN_ON_ABSENT_NODE = "should run, but its node is absent"
UNSEEN_ON_MEMBER = "should run, but the hypervisor of its node does not report its state"
ABSENT = {
    "proven": "it is proven to run nothing",
    "agent": "its fence agent switches it off if it has VMs that should run; no timeout is a proof about it",
    "operator": "no timeout is a proof about it, so its VMs wait until it is back, or for `corolistener fence --confirm NODE`",
}
"""The text for each proof that an absent node has or needs."""


def _join_node_names(nodes: Iterable[int], status: Status) -> str:
    names = vm_text.node_names(status["nodes"])
    return vm_text.join_words([vm_text.node_name(names, node) for node in nodes])


def disarm_lines(answer: Followed, before: Status, after: Status) -> Iterator[str]:
    """Yield the output of `disarm`. The verdict is the last line."""
    if before["panic"] is not None:
        yield "the cluster was disarmed already" if render.is_disarmed(before) else "the panic now ends with `corolistener arm`"
    absent = [node["id"] for node in after["nodes"] if not node["member"] and node["id"] not in answer["late"]]
    if absent:
        yield f"not a member: {_join_node_names(absent, after)}; a node stands down when it joins"
    if fed := [node["id"] for node in after["nodes"] if node.get("disarmed") == "fed"]:
        yield f"warning: on {_join_node_names(fed, after)}, {render.DISARMED['fed']}"
    if held := [node for node in hold_text.held_nodes(after) if node in answer["late"]]:
        yield f"held: {_join_node_names(held, after)}; work on the network would reset a held host; {hold_text.REPAIR}"
        yield "the members stay disarmed until `corolistener arm`"
    if "mirrors" in after:
        yield "warning: writes to a mirror still freeze while its link is down and the hosts do not reach each other"
    yield _disarm_verdict(answer, after)


def _disarm_verdict(answer: Followed, after: Status) -> str:
    again = "do not begin the work; repeat the command to wait again"
    if not answer["in_force"]:
        return f"NOT disarmed yet: a majority has not stored the request; {again}"
    if answer["late"]:
        return f"NOT stood down yet: {_join_node_names(answer['late'], after)}; {again}"
    return "disarmed: all members have stood down, and no VM is protected until `corolistener arm`"


def straggler_lines(status: Status) -> Iterator[str]:
    """Yield a line for the nodes that have not followed `disarm` or `arm`, or whose watchdog cannot be stopped."""
    ordered = render.is_disarmed(status)
    steps = {node["id"]: node.get("disarmed", "") for node in status["nodes"]}
    for step in sorted(set(steps.values()) - {"down" if ordered else ""}):
        nodes = _join_node_names((node for node in steps if steps[node] == step), status)
        if ordered:
            yield f"{nodes}: {render.describe(render.DISARMED, step) if step in ('asked', 'fed') else 'it has not stood down'}"
        else:
            yield f"{nodes}: not armed since `corolistener arm`; only a fence agent or an operator can prove it off"


def _describe_finding(code: str, is_node_absent: bool) -> str:
    if code != "unseen":
        return render.describe(FINDINGS, code)
    return UNSEEN_ON_ABSENT_NODE if is_node_absent else UNSEEN_ON_MEMBER


def comparison_lines(answer: Armed, status: Status) -> Iterator[str]:
    """Yield what `arm` has found."""
    absent = {each["node"] for each in answer["absent"]}
    rows = [
        (each["vm"], _join_node_names([each["node"]], status), _describe_finding(each["found"], each["node"] in absent))
        for each in answer["found"]
    ]
    if rows:
        yield from render.table([("vm", "node", "found"), *rows])
    if more := answer["differing"] - len(rows):
        yield f"and {more} more: see `corolistener vm list`"
    for each in answer["absent"]:
        name = _join_node_names([each["node"]], status)
        if each["node"] in hold_text.held_nodes(status):
            yield f"{name} {hold_text.HELD}; {hold_text.REPAIR}"
        else:
            yield f"{name} is absent: {render.describe(ABSENT, each['proof'])}"
    yield f"VMs that are as the ledger says: {answer['agreeing']}; differences: {answer['differing']}"


def arm_verdict(answer: Armed, before: Status) -> str:
    """Return the verdict of `arm`."""
    if not answer["in_force"]:
        return "NOT armed yet: a majority has not stored the request; see `corolistener status`"
    if answer["late"]:
        return f"armed, but NOT yet on {_join_node_names(answer['late'], before)}: repeat the command to wait again"
    return "armed: all members protect their VMs again" if before["panic"] else "the cluster was armed already"
