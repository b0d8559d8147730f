"""Functions that wait for a condition, or check that a condition stays true, and the logs to show if they fail."""

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from lab.host import Host
from lab.machine import LIMIT_S, poll

if TYPE_CHECKING:
    from lab.cluster import Cluster
    from lab.node import Node

T = TypeVar("T")

live: list["Cluster"] = []  # the clusters that are up
past_unrest: set[str] = set()  # `unrest` of the clusters that a failed test has already taken down


def wait_for(condition: Callable[[], T], what: str, limit: float = LIMIT_S, every: float = 0.03) -> T:
    """Return the first truthy value of `condition`. After `limit` s, raise AssertionError with `what` and all logs' ends."""
    if value := poll(condition, limit, every):
        return value
    raise AssertionError(f"not within {limit} s: {what}\n{tails(20)}")


def assert_stays(condition: Callable[[], object], what: str, seconds: float, every: float = 0.05) -> None:
    """Raise AssertionError with `what` if `condition` is false at any check during `seconds`."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if not condition():
            raise AssertionError(f"no longer: {what}\n{tails(20)}")
        time.sleep(every)


def tails(lines: int = 40) -> str:
    """Return the last lines that corosync, the daemon and libvirtd wrote on every node of every cluster that is up.

    Of a host (lab.host) that is on, return the end of its journal.

    The first line is the state of all nodes, because reports of a failure are cut in the middle.
    """
    nodes = [node for cluster in live for node in cluster.nodes]
    parts = [", ".join(_became(node) for node in nodes)]
    for node in nodes:
        for unit in ("corosync", "qdevice", "daemon", "libvirtd"):
            if text := node.output(unit):
                exits = f", exits {node.exits(unit)}" if node.exits(unit) else ""
                parts += [f"--- {node.name} {unit}{exits}", *text.splitlines()[-lines:]]
    for host in (station for cluster in live for station in cluster.stations if isinstance(station, Host) and station.on):
        parts += [f"--- {host.name} journal", host.journal(f"--lines={lines}")]
    return "\n".join(parts)


def _became(node: "Node") -> str:
    told = f" (watchdog: {'; '.join(node.dog.told)})" if node.dog is not None else ""
    return f"{node.name} {'on' if node.on else 'off'}{told}"


def unrest() -> set[str]:
    """Return the log lines about rings that broke by themselves (`Cluster.unrest`)."""
    return past_unrest | {line for cluster in live for line in cluster.unrest()}
