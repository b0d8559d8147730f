"""Checks that a lost node can be replaced: the votes and proofs, the fence agents of all nodes, and this node's watchdog."""

import asyncio
import os
from collections.abc import Iterator, Sequence

from corolistener.answers.status import Node
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Check, Finding, Found
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.client import ClientError, connect_to_read
from corolistener.core.model import findings as codes
from corolistener.core.placement.obstacles import format_loss_of
from corolistener.core.protocol import commands
from corolistener.effects.fencing import agent_facts, holder_program, trial, watchdog_sysfs
from corolistener.effects.fencing import agents as fence
from corolistener.effects.fencing.watchdog_device import (
    USUAL,
    find_device_of_module,
    preferred_device_path,
    why_device_is_unusable,
)
from corolistener.host.local_node import find_own_node_id
from corolistener.host.weak_watchdog import describe_watchdog_weakness, read_driver_identity
from corolistener.settings.schema import Settings
from corolistener.text import vm_text

TOPIC = "fence agent"


def fetch_nodes(settings: Settings) -> list[Node]:
    """Return the nodes in the daemon's status; [] if the daemon does not answer."""
    try:
        with connect_to_read(settings.paths.run, local_timeout_s()) as daemon:
            return daemon.status()["nodes"]
    except ClientError:
        return []


def check_survivable_losses(found: Found) -> Iterator[Finding]:
    """Report the losses that the cluster survives. The diagnosis reports the others."""
    if (status := found.status) is None:
        return
    losses = status["failover"]["losses"] if "failover" in status else []
    if losses and not any(loss["gaps"] for loss in losses if len(loss["lose"]) == 1):
        yield Finding(OK, "failover", "the votes and proofs are enough for the loss of any one node")
        if halves := [gap for loss in losses for gap in loss["gaps"]]:
            text = vm_text.describe_gap(halves[0], vm_text.node_names(status["nodes"]))
            yield Finding(NOTE, "failover", f"if half of the nodes were lost, {text}")
    if "tolerance" in status and 0 < (wanted := status["tolerance"]["tolerate"]) <= status["tolerance"]["any"]:
        yield Finding(OK, "failover", f"all VMs that can fail over survive {format_loss_of(wanted)} ([vms] tolerate)")


def _nodes_with_and_without_agent(rows: Sequence[Node], node: int) -> tuple[list[int], list[int]]:
    """Return the other nodes that report an agent for `node`, and those that report none. The rest have not reported."""
    told = {row["id"]: fences for row in rows if row["id"] != node and (fences := row["fences"]) is not None}
    return [other for other in told if node in told[other]], [other for other in told if node not in told[other]]


def check_agent_levels(found: Found) -> Iterator[Finding]:
    """Check that the success of each agent or group in this node's settings would prove something."""
    settings = found.settings
    nodes = found.facts.nodes if found.facts is not None else ()
    flaws = (
        fence.why_level_is_no_proof(level)
        for node in nodes
        for level in fence.agent_levels(settings.agents, node.nodeid, node.name)
    )
    for why in dict.fromkeys(filter(None, flaws)):
        yield Finding(ERROR, TOPIC, f"not used: {why}", settings.path)
    for agent in settings.agents:
        if agent_facts.treats_missing_as_off(agent.options):
            text = f"{agent.program}: with missing_as_off, a wrong plug name counts as proof that a node is off"
            yield Finding(WARNING, TOPIC, f"{text}: remove the option", settings.path)


def check_agent_coverage(found: Found) -> Iterator[Finding]:
    """Check that every node can be fenced by every other node, because each of them may be master."""
    if found.facts is None or len(found.facts.nodes) < 2:
        return
    rows = found.status["nodes"] if found.status else []
    agents = found.settings.agents
    me = find_own_node_id(found.facts.nodes)
    if agents or any(row["fences"] for row in rows):
        names: dict[int, str] = {node.nodeid: node.name for node in found.facts.nodes}
        for node in found.facts.nodes:
            if _needs_no_agent(found, rows, node.nodeid):
                continue
            own = node.nodeid == me and bool(fence.agent_levels(agents, node.nodeid, node.name))
            yield from _coverage_findings(rows, node.nodeid, names, node.nodeid == me, own)


def _needs_no_agent(found: Found, rows: Sequence[Node], node: int) -> bool:
    """Return whether a node has no VMs, and the daemon foresees no obstacle after its loss although nobody can fence it.
    The daemon foresees nothing about a node that is lost already."""
    able, _ = _nodes_with_and_without_agent(rows, node)
    if able or found.status is None or not found.is_without_vms(node):
        return False
    if any(row["id"] == node and not row["member"] for row in rows):
        return True  # the diagnosis reports it if anything waits for a proof
    losses = found.status["failover"]["losses"] if "failover" in found.status else []
    return any(loss["lose"] == [node] and not loss["gaps"] for loss in losses)


def _coverage_findings(rows: Sequence[Node], node: int, names: dict[int, str], here: bool, own: bool) -> Iterator[Finding]:
    """Yield a finding unless every other member can fence `node`. `here`: True if `node` is this node. `own`: True if it also
    has an agent for itself, which it never uses."""
    able, unable = _nodes_with_and_without_agent(rows, node)
    mend = _missing_agent_advice(rows, unable)
    name = names[node] or f"node {node}"
    if able and unable:
        yield Finding(WARNING, TOPIC, f"not every master can fence {name}: {mend}")
    elif unable:
        watched = any(row["id"] == node and row.get("watchdog_ms") for row in rows)
        level = WARNING if (watched and not own) or len(unable) < len(rows) - 1 else ERROR
        yield Finding(level, TOPIC, f"no other member can fence {name}: {mend}")
    elif here and not able:
        test = f"corolistener fence --test {commands.node_argument(node, names)}"
        yield Finding(WARNING, TOPIC, f"it is unknown whether another node can fence {name}: run `{test}` on the others")


def _missing_agent_advice(rows: Sequence[Node], unable: Sequence[int]) -> str:
    lacking = vm_text.join_words([vm_text.node_name(vm_text.node_names(rows), node) for node in unable])
    return f"no agent for it is on {lacking}; `corolistener fence agent add NODE PROGRAM` adds one everywhere"


def power_query_check(found: Found) -> Check:
    """Return the check that asks the agents. They get their own timeouts, because slow is not broken."""
    more_s = sum((each.timeout_s + fence.METADATA_S + fence.END_S) * len(each.nodes) for each in found.settings.agents)
    return Check(TOPIC, _check_power_states, "the fence agents", more_s=more_s)


def _check_power_states(found: Found) -> Iterator[Finding]:
    """Ask the fence agents for the power state of the other nodes. Ask only about members. A question about a lost node could
    hold up its fence."""
    status = found.status
    if status is None or os.geteuid() != 0 or any(each["proof"] is None for each in status["owed"]):
        return
    agents = found.settings.agents
    names = {each["id"]: each["name"] for each in status["nodes"] if each["member"] and each["id"] != status["node"]["id"]}
    nodes = []
    for node, name in names.items():
        programs = [agent.program for level in fence.agent_levels(agents, node, name) for agent in level]
        if script := next(filter(agent_facts.ignores_action, programs), ""):
            why = f"{script} does not name `action`, so a question might switch the node off"
            yield Finding(NOTE, TOPIC, f"the power of {found.node_name(node)} is not read: {why}")
        elif programs:
            nodes.append(node)
    for node, answers in asyncio.run(trial.query_power_states(agents, names, nodes)).items():
        yield from (_power_state_finding(each, node, found.node_name(node)) for each in answers)


def _power_state_finding(asked: fence.Asked, node: int, name: str) -> Finding:
    if not asked.ok:
        text = f"the power of {name} cannot be read: {asked.words}"
    elif asked.words == "off":
        text = f"{name} runs, but {asked.program} reports it as off: correct the plug or address"
    else:
        return Finding(OK, TOPIC, f"{asked.program} reports {name} as on")
    return Finding(WARNING, TOPIC, text, code=codes.AGENT, fenced=node)


def fence_test_findings(rows: Sequence[Node], node: int, here: bool, off: bool) -> Iterator[Finding]:
    """Judge the answers of `fence --test`. `here`: True if `node` is this node. `off`: True if an agent reported "off"."""
    (able, unable) = _nodes_with_and_without_agent(rows, node)
    name = vm_text.node_name(vm_text.node_names(rows), node)
    if off and (here or any(row["id"] == node and row["status"] == "joined" for row in rows)):
        yield Finding(ERROR, TOPIC, f"{name} runs, but an agent reports it as off: correct the plug or address")
    if here and not able:
        mend = _missing_agent_advice(rows, unable) if unable else "run this test on the other nodes"
        yield Finding(ERROR, TOPIC, f"{name} never fences itself, and no other member reports an agent for it: {mend}")
    elif unable:
        yield Finding(WARNING, TOPIC, f"not every master can fence {name}: {_missing_agent_advice(rows, unable)}")


def check_watchdog(found: Found) -> Iterator[Finding]:
    """Check this node's watchdog. With a watchdog, the VMs of a lost node can be restarted elsewhere without an operator."""
    fencing = found.settings.fencing
    device = preferred_device_path(fencing.watchdog_device, fencing.watchdog_module)
    required = fencing.watchdog == "required"
    if fencing.watchdog == "off":
        return
    unproven = "if this node is lost, a fence agent or an operator must confirm that it is off"
    if not os.path.exists(device):
        text = "a watchdog is required but missing, so this node gets no VMs" if required else f"no watchdog: {unproven}"
        yield Finding(ERROR if required else WARNING, "vms", text, device)
    elif why := why_device_is_unusable(device) or _why_watchdog_unused(found):
        text = f"the watchdog is not used: {why}; {'this node gets no VMs' if required else unproven}"
        yield Finding(ERROR if required else WARNING, "vms", text, device)
    else:
        yield Finding(OK, "vms", "the watchdog device exists", device)
        yield from _check_named_module(found)
        yield from _check_watchdog_holder(found)
        if weak := describe_watchdog_weakness(read_driver_identity(device)):
            level = WARNING
            so = "so other nodes do not accept it as proof: use fence agents, or set fencing.weak_watchdogs"
            if fencing.weak_watchdogs:
                level = NOTE
                so = "but it is accepted as proof because of fencing.weak_watchdogs"
            yield Finding(level, "vms", f"{weak}, {so}", device)


def _check_named_module(found: Found) -> Iterator[Finding]:
    """Warn if another watchdog stands in for the named module's. A restart of the daemon keeps the armed device."""
    module = found.settings.fencing.watchdog_module
    if module is None or found.settings.fencing.watchdog_device != USUAL:
        return
    device = find_device_of_module(module)
    is_idle = device is not None and watchdog_sysfs.read_attribute(os.stat(device).st_rdev, "state") == "inactive"
    is_other_armed = watchdog_sysfs.read_attribute(watchdog_sysfs.FIRST, "state") == "active"
    if is_other_armed and (device is None or is_idle):
        text = f"fencing.watchdog_module names {module}, but {read_driver_identity(USUAL)} is armed"
        mend = "stop and start corolistener, which moves the VMs; if that does not help, name this host's driver"
        yield Finding(WARNING, "vms", f"{text}: {mend}", USUAL)


def _check_watchdog_holder(found: Found) -> Iterator[Finding]:
    """Warn if the watchdog's holder has died. The daemon removes the holder's socket when it disarms. So a socket that is left
    shows a holder that has died."""
    path = os.path.join(found.settings.paths.run, holder_program.NAME)
    if not holder_program.may_have_listener(path) and os.path.exists(path):
        text = f"{holder_program.NAME} has ended, so stopping a daemon that does not work could let a VM run twice"
        yield Finding(WARNING, "vms", f"{text}: run `systemctl restart corolistener`")


def _why_watchdog_unused(found: Found) -> str:
    """Return why the daemon does not use the watchdog, or ''. Ask the daemon, because some faults show only when the device is
    opened, and opening arms it."""
    me = find_own_node_id(found.facts.nodes) if found.facts is not None else None
    refused = any(row["id"] == me and row.get("watchdog_ms") == 0 for row in (found.status["nodes"] if found.status else ()))
    return "the daemon has not armed it, see `watchdog` in its log" if refused else ""
