"""The last words of `init` and `join`: whether the VMs of a dead node would fail over, and else what is missing."""

import shlex
from collections.abc import Iterator

from corolistener.answers.diagnosis import Diagnosed, Problem
from corolistener.cli.checks import mirrors
from corolistener.core.fencing import kinds
from corolistener.core.model.config import ProofKind
from corolistener.diagnosis.mirrors import creation_obstacles
from corolistener.diagnosis.problems import describe_problem
from corolistener.diagnosis.rule import Names
from corolistener.diagnosis.vms import failover_obstacles
from corolistener.settings.schema import Settings
from corolistener.text.failover_time import describe_restart_time
from corolistener.text.render import THIRD_NODE

YES = "Failover: yes"
NO = "Failover: no"
PASSING = ("not-in-sync", "no-arbiter", "no-device", "not-known-yet")
UNREADY = ("settings", "unreported", "hypervisor-silent", "disallowed", "disk-lost")
"""Why a new member may take no VMs, until its libvirt and its heartbeat disk have answered (`text.render.CLOSED`)."""
DRILL = "Some watchdogs never reset their host. When all hosts have joined, test each from another: `corolistener drill NODE`"
AGENT = "corolistener fence agent add NODE PROGRAM NAME=VALUE"


def failover_lines(found: Settings, status: Diagnosed, weak: str, device: bool = False) -> Iterator[str]:
    """Yield the verdict. `weak` says why this node's watchdog is weak, or is ''. `device`: True with a quorum device."""
    if found.vms.enabled:
        yield from _yes_or_no_lines(found, status, weak, device)
    else:
        yield "This node votes, and runs no VMs."
        yield from _voter_lines(status)
    if "mirror_groups" in status:
        for fault in creation_obstacles(status, Names(status)):
            yield f"Mirrors: {fault.text}; {fault.remedy}."
    if "vms" in status and (unmanaged := _find_problem(status, "vms-unmanaged")):
        yield f"But {describe_problem(unmanaged)}."
    if mirrors.lacks_tie_breaker(found, len(status["nodes"]), device):
        yield f"Without a tie-breaker, {mirrors.UNTIED}."


def with_drill_advice(lines: list[str]) -> list[str]:
    """Return the verdict. A yes ends with the drill, because nothing else shows that a host is really reset."""
    if any(line.startswith(YES) for line in lines):
        return [*lines, DRILL]
    return lines


def _yes_or_no_lines(found: Settings, status: Diagnosed, weak: str, device: bool) -> Iterator[str]:
    vms = found.vms
    alone = len(status["nodes"]) == 1
    if vms.uri is None or (vms.manage == "shared" and not vms.shared_storage):
        yield f"{NO}, because the cluster {'manages no VMs' if vms.uri is None else 'knows no shared storage'}."
        if alone:
            yield _missing_command_line(
                f"corolistener init --vms {shlex.quote(vms.uri or 'qemu:///system')} --shared-storage DIRECTORY"
            )
    elif alone:
        yield from _first_node_forecast(found, status, weak, device)
    else:
        yield from _cluster_lines(status, knows_time=True)


def _voter_lines(status: Diagnosed) -> Iterator[str]:
    """Yield the verdict on a node without VMs, whose own settings say nothing about the hosts."""
    hosts = [each for each in status["vms"]["nodes"] if each["hypervisor"] is not False]
    if len(hosts) < 2:
        yield f"{NO}, because the cluster has fewer than two hosts for VMs."
        yield f"{_missing_command_line('corolistener join ADDRESS')} (on a further host)"
    else:
        yield from _cluster_lines(status, knows_time=False)


def _cluster_lines(status: Diagnosed, knows_time: bool) -> Iterator[str]:
    """Yield the verdict on the members. Only a host `knows_time`, because the locks of its storages can delay a restart."""
    if obstacle := next(failover_obstacles(status, Names(status)), None):
        yield f"{NO}, {obstacle.text}."
        yield f"Missing: {obstacle.remedy}"
    elif lack := _find_problem(status, "no-room-for-failover"):
        yield f"{NO}, {lack['text']}."
        yield f"Missing: room on the other nodes; {lack['remedy']}"
    elif (pinned := _find_problem(status, "vms-pinned")) and not status["tolerance"]["covered"]:
        yield f"{NO}, {pinned['text']}."
        yield f"Missing: another node that can run these VMs; {pinned['remedy']}"
    elif "failover" in status and (figures := status["failover"]["endurance"]) is not None:
        if knows_time:
            yield f"{YES}. The VMs of a dead node fail over {describe_restart_time(figures)}."
        else:
            yield f"{YES}. The VMs of a dead host are restarted; `corolistener plan --lose NODE` on a host says when."
        if pinned:
            yield f"But {describe_problem(pinned)}."


def _find_problem(status: Diagnosed, code: str) -> Problem | None:
    return next((each for each in status["problems"] if each["code"] == code), None)


def is_premature(status: Diagnosed) -> bool:
    """Return whether the cluster has a gap that passes by itself, a moment after a node has joined."""
    if "arbiter" in status and status["arbiter"]["state"] in ("off", "not-ready"):
        return True
    if status["config"]["rewriting"] != "idle" or any(each["code"] == "ledger-opening" for each in status["problems"]):
        return True
    losses = status["failover"]["losses"] if "failover" in status else []
    if "tolerance" in status:
        if status["tolerance"]["short"] and any(each["why"] in UNREADY for each in status["vms"]["nodes"]):
            return True
        losses = losses + status["tolerance"]["blocked"]
    return any(gap["why"] in PASSING for loss in losses for gap in loss["gaps"])


def is_group_awaited(found: Settings, status: Diagnosed) -> bool:
    """Return whether LVM may still have to answer, as just after the start of a daemon."""
    groups = status.get("mirror_groups", [])
    is_reported = any(each["node"] == status["node"]["id"] for each in groups)
    return any(each["why"] for each in groups) or (found.vms.mirror_group is not None and not is_reported)


def _first_node_forecast(found: Settings, status: Diagnosed, weak: str, device: bool) -> Iterator[str]:
    """Yield the verdict for the first node, on the assumption that the other nodes have the same hardware."""
    fencing = found.fencing
    armed = bool(status["nodes"][0]["watchdog_ms"])
    watchdog = armed and ProofKind.WATCHDOG in kinds.valid_proof_kinds(found.vm_config(watched=False), weak)
    if not watchdog and not found.agents:
        why = weak if armed and weak else "no watchdog is used"
        if fencing.watchdog_module is not None and not armed:
            why = f"{fencing.watchdog_module} does not work here, and `watchdog` in {found.log} says why"
        yield f"{NO}, because nothing could prove that a dead node is off: {why}."
        if fencing.watchdog_module is None and fencing.watchdog != "off" and not armed and not weak:
            yield f"{_missing_command_line('corolistener init --softdog')} (or, safer, a hardware watchdog or fence agents)"
        else:
            yield f"{_missing_command_line(AGENT)} (after the nodes have joined)"
    else:
        yield from _needed_nodes_lines(found, device)


def _needed_nodes_lines(found: Settings, device: bool) -> Iterator[str]:
    if device or found.agents or found.disk.device is not None:
        yield f"{YES}, as soon as a second node{'' if found.agents else ' with a watchdog'} has joined."
    elif found.vms.has_mirrors():
        yield f"{YES}, as soon as a second host with a watchdog and a third node have joined."
        yield f"The third node needs no VMs: `{THIRD_NODE}`. In its place, a pair can use `{mirrors.QDEVICE}`."
    else:
        yield f"{YES} with three nodes that have a watchdog, but not with two."
        yield f"{_missing_command_line('corolistener disk format DEVICE')} (only for two nodes)"


def _missing_command_line(command: str) -> str:
    return f"Missing: `{command}`"
