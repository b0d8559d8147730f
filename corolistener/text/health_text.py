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


def topic(found: Duty) -> str:
    """Return the name of a duty."""
    return "cloud IP" if found["duty"] == "address" else found["duty"]


def works(found: Duty) -> bool:
    """Return whether a duty works, as far as that can be known."""
    return found["state"] in ("ok", "unwatched")


def duty(found: Duty, status: Status | ClusterFacts, names: dict[int, str]) -> str:
    """Return where a duty is, and its state. The sentence begins with `topic`."""
    what = render.word(CONDITION, found["state"])
    if status["health"]["paused_by"] and found["state"] == "failed" and found["duty"] != "address":
        what = "is down"
    why = f": {found['why']}" if found["why"] and found["state"] != "ok" else ""
    failures = f" (recent failures: {found['failures']})" if found["failures"] else ""
    return f"on {vm_text.called(names, status['master'] or 0)} {what}{why}{failures}"


def duties(status: Status | ClusterFacts, names: dict[int, str]) -> Iterator[tuple[str, str]]:
    """Yield the topic and the state of each duty of the master."""
    return ((topic(each), duty(each, status, names)) for each in status["health"]["duties"])


def named(failure: FailedStorage | LostUplink) -> str:
    """Return the VMs that a failure affects."""
    return ", ".join(failure["vms"]) + ", ..." * (failure["count"] > len(failure["vms"]))


def storage(failure: FailedStorage, names: dict[int, str]) -> str:
    """Return where a storage has failed, for which VMs, and who still reaches it."""
    others = vm_text.enumerated([vm_text.called(names, other) for other in failure["reached_by"]]) or "no member"
    users = f"{vm_text.count(failure['count'])} affected ({named(failure)})" if failure["vms"] else "no VM uses it there"
    where = f"{failure['storage']} on {vm_text.called(names, failure['node'])}"
    return f"{where} has FAILED: {failure['why']}; {users}; reached by {others}"


def device(failure: FailedDevice, names: dict[int, str]) -> str:
    """Return which device of a VM has failed."""
    return f"{failure['device']} on {vm_text.called(names, failure['node'])} has FAILED: {failure['why']}"


def arbiter(found: Arbiter) -> str:
    """Return the state of the arbiter, with its reason."""
    return ": ".join(filter(None, (render.word(render.ARBITER, found["state"]), found["why"])))
