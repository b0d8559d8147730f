"""Explains the state of a node, and where a VM could go, for `corolistener why` and the web page."""

from collections.abc import Iterator

from corolistener.answers.status import Node
from corolistener.answers.vms import Candidate, Forecast, Vm
from corolistener.core.model.ineligibility import REMEDIES
from corolistener.core.model.levels import OLDEST_MEMBER, OLDEST_RELEASE
from corolistener.core.placement.obstacles import Obstacle, format_refusal_tuples
from corolistener.core.protocol import commands
from corolistener.history.overview import NodeFacts
from corolistener.text import hold_text, render, vm_text


def explain_absence(node: Node) -> str:
    """Return the reason why this node is not a member; '' for a member."""
    if "refused_protocol" in node:
        return too_old(node["refused_protocol"])
    if node.get("held"):
        return hold_text.HELD
    if node["status"] != "joined":
        return "is not in corosync's ring: it is off, cut off, or its corosync does not run"
    return "" if node["member"] else "is in corosync's ring, but its corolistener does not run"


def too_old(level: int) -> str:
    """Return why a daemon with this protocol level is no member."""
    if level >= OLDEST_MEMBER:
        return "has formed a group with a daemon that is too old: the members ignore both"
    return f"runs a release before {OLDEST_RELEASE}, with protocol level {level}: the members ignore its daemon"


def disk_heartbeat_lines(node: Node) -> list[str]:
    """Return what the heartbeat disk shows. A heartbeat counts as moving for some seconds, so a proof overrules it."""
    if "disk" not in node or node.get("farewell") or node.get("proof"):
        return []
    return [f"on the heartbeat disk: {render.describe(render.ON_DISK, node['disk'])}"]


def describe_master_obstacles(node: NodeFacts) -> str:
    return "; ".join(render.describe_master_obstacle(node, code) for code in node["why"])


def is_quorum_certainly_lost(planned: Forecast) -> bool:
    """Return whether a loss ends the quorum. A node that cannot read the heartbeat disk only doubts that the others can."""
    return not planned["quorate"] and all(each["why"] != "no-arbiter" for each in planned["gaps"])


def _caveat_lines(planned: Forecast, here: str, names: dict[int, str]) -> Iterator[str]:
    if is_quorum_certainly_lost(planned):
        yield f"but without {here} there would be no quorum, and nothing would start"
    yield from (f"but {vm_text.describe_gap(each, names)}" for each in planned["gaps"] if each["why"] != "no-quorum")


def describe_candidate(candidate: Candidate) -> str:
    if not candidate["obstacle"]:
        return f"can take it: {vm_text.format_mib(candidate['free_mib'])} are free"
    if candidate["obstacle"] == Obstacle.MEMORY.value:
        return f"can take it as soon as {candidate['missing_mib']} MiB more memory is free there"
    return f"cannot take it: {format_refusal_tuples([(candidate['obstacle'], candidate['subject'], 0)])}"


def describe_vm_eligibility(node: NodeFacts) -> str:
    carrier = node["carrier"]
    if carrier is None:
        return "gets no VMs: it has no hypervisor"
    if carrier["takes"]:
        return "gets VMs"
    text = f"gets no VMs: {render.describe(render.CLOSED, carrier['why'])}"
    return f"{text}; {REMEDIES[carrier['why']]}" if carrier["why"] in REMEDIES else text


def fence_confirm_advice(node: int, names: dict[int, str]) -> str:
    name = vm_text.node_name(names, node)
    word = commands.node_argument(node, names)
    return f"if you are certain that {name} is off, `corolistener fence --confirm {word}` confirms that"


def proof_lines(node: NodeFacts, names: dict[int, str]) -> Iterator[str]:
    if node["proof"]:
        yield f"it runs nothing: {render.describe(render.PROOF, node['proof'])}"
    elif owed := node["owed"]:
        agent = f"; its fence agent failed: {owed['agent_said']}" if owed["agent_said"] else ""
        yield f"it has {vm_text.format_count(owed['vms'])}, and there is no proof yet that it is down{agent}"
        if owed["witness"]:
            yield f"its fence agent waits: {owed['witness']}"
            yield f"`corolistener fence {commands.node_argument(node['id'], names)}` fences it at once"


def explain_choice(code: str, joined: str) -> str:
    """Return a text that explains why the planner prefers a node."""
    return render.describe(render.CHOICE, code) + (f" {joined}" if joined else "")


def failover_lines(vm: Vm, planned: Forecast, names: dict[int, str]) -> Iterator[str]:
    """Yield where a VM would start according to `planned`, the plan for the loss of its node."""
    here = vm_text.node_name(names, vm["node"])
    for each in planned["placements"]:
        if each["vm"] == vm["name"]:
            because = explain_choice(each["reason"], each["joined"])
            yield f"without {here}, it would start on {vm_text.node_name(names, each['to'])}: {because}"
    for owed in planned["owed"]:
        if owed["vm"] == vm["name"]:
            yield f"without {here}, no node could start it: {vm_text.describe_refusals(owed['refusals'])}"
    yield from _caveat_lines(planned, here, names)
