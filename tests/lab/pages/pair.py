"""The README's two hosts as lab nodes: watchdogs, a heartbeat disk that decides between them, no service, and the VM web.

It has no NFS, so it cannot isolate, and `init` has not written its settings.
"""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

import pytest

from lab import disk, pairs, sites
from lab.cluster import Node, wait_for
from lab.stories import status
from lab.texts import encrypted_conf
from lab.vm_stories import Vms, vms

NO_SERVICE = {"cloud": {"ip": None, "device": None, "mask": None}, "service": {"hook": None, "unit": "none"}}


def conf(*words: Any, **timers: Any) -> str:
    text = encrypted_conf(*words, quorum="\ttwo_node: 1\n", **timers)
    return text.replace("VMmanager", "lab").replace("replication: on", "replication: off").replace("hires", "on")


def state_of_web(node: Node) -> str:
    listed = json.loads(node.cli("vm", "list", "--json", check=False).stdout or '{"vms": []}')
    return "".join(each["state"] for each in listed["vms"])


def await_protected(made: Vms) -> None:
    """Wait until web runs, and either node could be lost."""

    def ready(node: Node) -> bool:
        arbiter = status(node).get("arbiter") or {}
        return arbiter.get("state") == "ready" and state_of_web(node) == "running" and pairs.survivable(node, node)

    wait_for(lambda: all(map(ready, made.cluster.nodes)), "the pair is whole", sites.LIMIT_S, every=1)


@contextlib.contextmanager
def empty_pair(watchdog_ms: int | None = 20_000, **options: Any) -> Iterator[Vms]:
    """Provide the cluster without VMs. n1 is master.

    `watchdog_ms` None is the default timeout. `options` are those of `vms`.
    """
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")
    fencing = sites.DEFAULTS | {"agent": None, "watchdog_timeout_ms": watchdog_ms}
    settings = {"fencing": fencing, "disk": disk.USUAL, **NO_SERVICE}
    with vms(2, conf=conf, timers=sites.TIMERS, dogs=True, **settings, **options) as made:
        yield made


@contextlib.contextmanager
def pair(returning: bool = True, **options: Any) -> Iterator[Vms]:
    """Provide the cluster with web on n2. With `returning`, VMs return soon after a maintenance. See `empty_pair`."""
    with empty_pair(vms={"return_after_maintenance": returning, "hold_off_s": 5}, **options) as made:
        made.start("web", made.node(2))
        await_protected(made)
        yield made
