"""Describes duties, storage and the arbiter in sentences, for the diagnosis and for `why`."""

from collections.abc import Iterator

from corolistener.answers.status import Arbiter, Duty, FailedDevice, FailedStorage, LostUplink, Status
from corolistener.history.overview import ClusterFacts
from corolistener.text import render, vm_text

RECONNECTS = "if the storage has just come back, wait a minute; otherwise"
"""Each host retries at its own pace, so they regain a storage seconds apart."""
CONDITION = {
    "ok": "works",
    "waiting": "waits until it is known to have stopped on the former master",
    "starting": "is starting",
    "failed": "has FAILED",
    "unwatched": "was started, but is not watched",
}


def duty_name(found: Duty) -> str:
    """Return the name of a duty."""
    return "cloud IP" if found["duty"] == "address" else found["duty"]


def is_duty_working(found: Duty) -> bool:
    """Return whether a duty works, as far as that can be known."""
    return found["state"] in ("ok", "unwatched")


def describe_duty(found: Duty, status: Status | ClusterFacts, names: dict[int, str]) -> str:
    """Return where a duty is, and its state. The sentence begins with `duty_name`."""
    what = render.describe(CONDITION, found["state"])
    if status["health"]["paused_by"] and found["state"] == "failed" and found["duty"] != "address":
        what = "is down"
    why = f": {found['why']}" if found["why"] and found["state"] != "ok" else ""
    failures = f" (recent failures: {found['failures']})" if found["failures"] else ""
    return f"on {vm_text.node_name(names, status['master'] or 0)} {what}{why}{failures}"


def describe_duties(status: Status | ClusterFacts, names: dict[int, str]) -> Iterator[tuple[str, str]]:
    """Yield the topic and the state of each duty of the master."""
    return ((duty_name(each), describe_duty(each, status, names)) for each in status["health"]["duties"])


def list_affected_vms(failure: FailedStorage | LostUplink) -> str:
    """Return the VMs that a failure affects."""
    return ", ".join(failure["vms"]) + (", ..." if failure["count"] > len(failure["vms"]) else "")


def describe_failed_storage(failure: FailedStorage, names: dict[int, str]) -> str:
    """Return where a storage has failed, for which VMs, and who still reaches it."""
    others = vm_text.join_words([vm_text.node_name(names, other) for other in failure["reached_by"]]) or "no member"
    users = (
        f"{vm_text.format_count(failure['count'])} affected ({list_affected_vms(failure)})"
        if failure["vms"]
        else "no VM uses it there"
    )
    where = f"{failure['storage']} on {vm_text.node_name(names, failure['node'])}"
    return f"{where} has FAILED: {failure['why']}; {users}; reached by {others}"


def describe_lost_uplink(uplink: LostUplink, names: dict[int, str]) -> str:
    return f"{uplink['device']} on {vm_text.node_name(names, uplink['node'])} does not reach the network: {uplink['why']}"


def describe_failed_device(failure: FailedDevice, names: dict[int, str]) -> str:
    """Return which device of a VM has failed."""
    return f"{failure['device']} on {vm_text.node_name(names, failure['node'])} has FAILED: {failure['why']}"


def describe_arbiter(found: Arbiter) -> str:
    """Return the state of the arbiter, with its reason."""
    return ": ".join(filter(None, (render.describe(render.ARBITER, found["state"]), found["why"])))
