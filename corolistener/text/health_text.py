"""Describes the health of the cluster in sentences. `status`, `check` and `why master` print the same sentences."""

from collections.abc import Iterator
from typing import NamedTuple

from corolistener.answers.status import Duty, Health, LostUplink
from corolistener.text import render, vm_text

CONDITION = {
    "ok": "works",
    "waiting": "waits until it is known to have stopped on the former master",
    "starting": "is starting",
    "failed": "has FAILED",
    "unwatched": "was started, but is not watched",
}
LEVELS = {"ok": "ok", "starting": "note", "unwatched": "warning"}
"""The level at which `check` reports a condition. Any other condition is an error."""
TOPICS = {"address": "cloud IP"}


class Line(NamedTuple):
    """One fact. `level` is a level of cli/checks/findings."""

    level: str
    topic: str
    text: str


def lines(health: Health, master: int | None, names: dict[int, str]) -> Iterator[Line]:
    """Yield the state of the master's duties, followed by the problems of storage and network."""
    yield from duties(health, master, names)
    yield from storages(health, names)
    for slow in health["slow"]:
        text = f"{slow['storage']} on {vm_text.called(names, slow['node'])} is slow"
        yield Line("warning", "storage", f"{text}; no VM is moved for that: look for the load, such as a backup")
    for disk in health["state_disks"]:
        text = f"{vm_text.called(names, disk['node'])} cannot write to its state directory: {disk['why']}"
        yield Line("error", "state disk", f"{text}; free up space there, or repair the file system")
    for uplink in health["uplinks"]:
        yield _uplink(uplink, vm_text.called(names, uplink["node"]))
    for each in health["links"]:
        pair = " and ".join(vm_text.called(names, node) for node in (each["node"], each["other"]))
        yield Line("warning", "ring link", f"link {each['link']} between {pair} is down; another link still works")


def duties(health: Health, master: int | None, names: dict[int, str]) -> Iterator[Line]:
    """Yield the state of each duty of the master, and the pause."""
    for duty in health["duties"]:
        yield _duty(duty, vm_text.called(names, master or 0), bool(health["paused_by"]))
    if health["paused_by"]:
        text = f"paused by {health['paused_by']}: service and database are not repaired until `corolistener service resume`"
        yield Line("warning", "watching", text)


def works(duty: Duty) -> bool:
    """Return whether a duty works, as far as that can be known."""
    return duty["state"] in ("ok", "unwatched")


def storages(health: Health, names: dict[int, str], node: int | None = None) -> Iterator[Line]:
    """Yield the storages and the devices of VMs that have failed on this node, or on any node."""
    for each in health["storages"]:
        if node in (None, each["node"]):
            others = vm_text.enumerated([vm_text.called(names, other) for other in each["reached_by"]]) or "no member"
            vms = ", ".join(each["vms"]) + ", ..." * (each["count"] > len(each["vms"]))
            users = f"{vm_text.count(each['count'])} affected ({vms})" if vms else "no VM uses it there"
            text = f"{each['storage']} on {vm_text.called(names, each['node'])} has FAILED: {each['why']}"
            yield Line("error", "storage", f"{text}; {users}; reached by {others}")
    for device in health["devices"]:
        if node in (None, device["node"]):
            yield Line(
                "error", "device", f"{device['device']} on {vm_text.called(names, device['node'])} has FAILED: {device['why']}"
            )


def _duty(duty: Duty, master: str, paused: bool) -> Line:
    state, failures = duty["state"], duty["failures"]
    level, what = LEVELS.get(state, "error"), render.word(CONDITION, state)
    if paused and state == "failed" and duty["duty"] != "address":
        level, what = "warning", "is down"
    text = f"on {master} {what}"
    text += f": {duty['why']}" if duty["why"] and state != "ok" else ""
    text += f" (recent failures: {failures})" if failures else ""
    doubtful = level in ("ok", "note") and (failures or duty["why"])
    return Line("warning" if doubtful else level, TOPICS.get(duty["duty"], duty["duty"]), text)


def _uplink(uplink: LostUplink, node: str) -> Line:
    text = f"{uplink['device']} on {node} does not reach the network: {uplink['why']}"
    if not uplink["count"]:
        return Line("warning", "uplink", f"{text}; no VM uses it there")
    vms = ", ".join(uplink["vms"]) + ", ..." * (uplink["count"] > len(uplink["vms"]))
    mend = f"`corolistener drain {uplink['node']}` or `corolistener vm migrate` moves them"
    return Line("error", "uplink", f"{text}; cut off: {vm_text.count(uplink['count'])} ({vms}); {mend}")
