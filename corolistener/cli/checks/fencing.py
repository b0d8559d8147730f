"""Checks that a lost node can be replaced: the votes and proofs, the fence agents of all nodes, and this node's watchdog."""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence

from corolistener.answers.status import Node
from corolistener.answers.vms import Failover, Gap, Layout, Loss
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Finding, Found
from corolistener.client import ClientError, connect_to_read
from corolistener.core.placement.obstacles import loss_of
from corolistener.effects.fencing import agent_facts
from corolistener.effects.fencing import agents as fence
from corolistener.effects.fencing.watchdog_device import objection
from corolistener.errors import RequestRefused
from corolistener.host.local_node import node_here
from corolistener.host.weak_watchdog import identity, weakness
from corolistener.settings.schema import Settings
from corolistener.text import render, tolerance, vm_text

TOPIC = "fence agent"
DAEMON_S = 0.8


def listed(settings: Settings) -> list[Node]:
    """Return the nodes in the daemon's status; [] if the daemon does not answer."""
    try:
        with connect_to_read(settings.paths.run, DAEMON_S) as daemon:
            return daemon.status()["nodes"]
    except ClientError:
        return []


def failover(found: Found) -> Iterator[Finding]:
    """Ask the daemon whether the cluster would survive the loss of each member, and of half of them."""
    try:
        with connect_to_read(found.settings.paths.run, DAEMON_S) as daemon:
            status = daemon.status()
            answer: Failover = daemon.request("failover", {})
    except (ClientError, RequestRefused):  # another check reports a silent daemon, and an older daemon lacks the verb
        return
    names, losses = vm_text.names_of(status["nodes"]), answer["losses"]
    yield from (Finding(ERROR, "failover", line) for line in render.alone(status))
    yield from (warnings := list(_unsurvived([loss for loss in losses if len(loss["lose"]) == 1], names)))
    if losses and not warnings:
        yield Finding(OK, "failover", "the votes and proofs are enough for the loss of any one node")
        if halves := [gap for loss in losses for gap in loss["gaps"]]:
            yield Finding(NOTE, "failover", f"if half of the nodes were lost, {vm_text.gap(halves[0], names)}")


def reserve(found: Found) -> Iterator[Finding]:
    """Check that the VMs survive the losses of `[vms] tolerate`. Without it, check that they fit after the loss of one node."""
    try:
        with connect_to_read(found.settings.paths.run, DAEMON_S) as daemon:
            answer: Layout = daemon.request("layout", {})
    except (ClientError, RequestRefused):  # other checks report a silent daemon and a lost quorum
        return
    wanted = answer["tolerate"]
    if not wanted and not (answer["bearable"] and found.settings.vms.uri):  # `failover` reports the votes and proofs
        return
    count = wanted or 1
    loss = loss_of(count) + " ([vms] tolerate)" * bool(wanted)
    if not tolerance.survives(answer, count):
        text = f"it is not certain that all VMs survive {loss}: see `corolistener plan --any {count}`"
        yield Finding(WARNING if wanted else NOTE, "failover", text)
    elif wanted:
        yield Finding(OK, "failover", f"all VMs that can fail over survive {loss}")


def _unsurvived(losses: list[Loss], names: dict[int, str]) -> Iterator[Finding]:
    """Yield one warning for each kind of gap in these losses of single nodes."""
    kinds = defaultdict[str, list[tuple[int, Gap]]](list)
    for loss in losses:
        for gap in loss["gaps"]:
            kinds[gap["why"]].append((loss["lose"][0], gap))
    for why, found in kinds.items():
        which = " or ".join(vm_text.called(names, node) for node, _ in found) if len(found) < len(names) else "any node"
        about = Gap(why=why, nodes=sorted({node for _, gap in found for node in gap["nodes"]}))
        yield Finding(WARNING, "failover", f"if {which} were lost, {vm_text.gap(about, names)}")


def _fencers(rows: Sequence[Node], node: int) -> tuple[list[int], list[int]]:
    """Return the other nodes that report an agent for `node`, and those that report none. The rest have not reported."""
    told = {row["id"]: fences for row in rows if row["id"] != node and (fences := row["fences"]) is not None}
    return [other for other in told if node in told[other]], [other for other in told if node not in told[other]]


def levels(found: Found) -> Iterator[Finding]:
    """Check that the success of each agent or group in this node's settings would prove something."""
    settings, nodes = found.settings, found.facts.nodes if found.facts is not None else ()
    flaws = (fence.flaw(level) for node in nodes for level in fence.levels(settings.agents, node.nodeid, node.name))
    for why in dict.fromkeys(filter(None, flaws)):
        yield Finding(ERROR, TOPIC, f"not used: {why}", settings.path)
    for agent in settings.agents:
        if agent_facts.trusts_missing(agent.options):
            text = f"{agent.program}: with missing_as_off, a wrong plug name counts as proof that a node is off"
            yield Finding(WARNING, TOPIC, f"{text}: remove the option", settings.path)


def coverage(found: Found) -> Iterator[Finding]:
    """Check that every node can be fenced by every other node, because each of them may be master."""
    if found.facts is None or len(found.facts.nodes) < 2:
        return
    rows, agents, me = listed(found.settings), found.settings.agents, node_here(found.facts.nodes)
    if agents or any(row["fences"] for row in rows):
        for node in found.facts.nodes:
            own = node.nodeid == me and bool(fence.levels(agents, node.nodeid, node.name))
            yield from _covered(rows, node.nodeid, node.name or f"node {node.nodeid}", node.nodeid == me, own)


def _covered(rows: Sequence[Node], node: int, name: str, here: bool, own: bool) -> Iterator[Finding]:
    """`here`: True if `node` is this node. `own`: True if it also has an agent for itself, which it never uses."""
    able, unable = _fencers(rows, node)
    mend = _mend(unable)
    if able and unable:
        yield Finding(WARNING, TOPIC, f"not every master can fence {name}: {mend}")
    elif unable:
        watched = any(row["id"] == node and row.get("watchdog_ms") for row in rows)
        level = WARNING if (watched and not own) or len(unable) < len(rows) - 1 else ERROR
        yield Finding(level, TOPIC, f"no other member can fence {name}: {mend}")
    elif here and not able:
        text = f"it is unknown whether another node can fence {name}: run `corolistener fence --test {node}` on the others"
        yield Finding(WARNING, TOPIC, text)


def _mend(unable: Sequence[int]) -> str:
    return f"add its [[fencing.agent]] on node {', '.join(map(str, unable))}, or everywhere with `corolistener fence agent add`"


def tested(rows: Sequence[Node], node: int, here: bool, off: bool) -> Iterator[Finding]:
    """Judge the answers of `fence --test`. `here`: True if `node` is this node. `off`: True if an agent reported "off"."""
    able, unable = _fencers(rows, node)
    if off and (here or any(row["id"] == node and row["status"] == "joined" for row in rows)):
        yield Finding(ERROR, TOPIC, f"node {node} runs, but an agent reports it as off: correct the plug or address")
    if here and not able:
        mend = _mend(unable) if unable else "run this test on the other nodes"
        yield Finding(ERROR, TOPIC, f"node {node} never fences itself, and no other member reports an agent for it: {mend}")
    elif unable:
        yield Finding(WARNING, TOPIC, f"not every master can fence node {node}: {_mend(unable)}")


def watchdog(found: Found) -> Iterator[Finding]:
    """Check this node's watchdog. With a watchdog, the VMs of a lost node can be restarted elsewhere without an operator."""
    fencing = found.settings.fencing
    device, required = fencing.watchdog_device, fencing.watchdog == "required"
    if fencing.watchdog == "off":
        return
    unproven = "if this node is lost, a fence agent or an operator must confirm that it is off"
    if not os.path.exists(device):
        text = "a watchdog is required but missing, so this node gets no VMs" if required else f"no watchdog: {unproven}"
        yield Finding(ERROR if required else WARNING, "vms", text, device)
    elif why := objection(device) or _unused(found):
        text = f"the watchdog is not used: {why}; {'this node gets no VMs' if required else unproven}"
        yield Finding(ERROR if required else WARNING, "vms", text, device)
    else:
        yield Finding(OK, "vms", "the watchdog device exists", device)
        if weak := weakness(identity(device)):
            level, so = WARNING, "so other nodes do not accept it as proof: use fence agents, or set fencing.weak_watchdogs"
            if fencing.weak_watchdogs:
                level, so = NOTE, "but it is accepted as proof because of fencing.weak_watchdogs"
            yield Finding(level, "vms", f"{weak}, {so}", device)


def _unused(found: Found) -> str:
    """Ask the daemon, because some faults show only when the device is opened, and opening arms it."""
    me = node_here(found.facts.nodes) if found.facts is not None else None
    refused = any(row["id"] == me and row.get("watchdog_ms") == 0 for row in listed(found.settings))
    return "the daemon has not armed it, see `watchdog` in its log" if refused else ""
