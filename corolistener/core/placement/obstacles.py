"""The reasons why a VM cannot be placed on a node. Each has a code for programs and a text for people."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum

from corolistener.answers import vms as answers


class Obstacle(Enum):
    """The reasons why a node cannot take a VM, from most to least permanent. Only a node's first obstacle is reported."""

    IMMOVABLE = "immovable"
    CONTRADICTION = "together-and-apart"
    FORBIDDEN = "node-not-allowed"
    NAME = "name-taken"
    STORAGE = "storage-not-reached"
    MIRROR = "mirror-behind"
    NEED = "need-missing"
    TRIAL = "trial-failed"
    TOGETHER = "together"
    APART = "apart"
    LIMIT = "vm-limit"
    CPUS = "not-enough-cpus"
    MEMORY = "not-enough-memory"
    FAULT = "node-fault"
    """No constraint has this obstacle. Its subject names a node's fault, and the remedy."""


PERMANENT = frozenset(
    {
        Obstacle.CONTRADICTION,
        Obstacle.FORBIDDEN,
        Obstacle.NAME,
        Obstacle.STORAGE,
        Obstacle.MIRROR,
        Obstacle.NEED,
        Obstacle.TRIAL,
    }
)
"""The obstacles that do not depend on where other managed VMs are. core/placement/reserve must count each of the others."""
WORDS = {
    "immovable": "it cannot be migrated:",
    "together-and-apart": "its groups contradict each other",
    "node-not-allowed": "it may not run there",
    "name-taken": "another VM there has its name",
    "storage-not-reached": "the storage is not reached:",
    "mirror-behind": "no current copy of the mirror",
    "need-missing": "missing there:",
    "trial-failed": "a trial start failed there:",
    "together": "it has to be with",
    "apart": "it must not be with",
    "vm-limit": "as many VMs as are allowed",
    "not-enough-cpus": "not enough cpus",
    "not-enough-memory": "not enough memory",
    "node-fault": "a node needs repair:",
}
"""The message for each `Obstacle`. The name of the storage, requirement, VM or group involved, if any, is appended."""
MORE_MEMORY = "stop another VM, or raise vms.memory_overcommit_percent and restart the daemons"
"""The remedy for a VM that does not fit. `--overcommit` only gives up the reserve for a failover."""


def describe_need(need: str) -> str:
    """Return a need for a reader. A node also lacks a network or a pool of libvirt that it has, but has not started."""
    return f"an active {need}" if need.startswith(("network ", "pool ")) else need


@dataclass(frozen=True, slots=True)
class Refusal:
    """One reason why nodes were rejected for a VM.

    - `nodes`: how many nodes the obstacle excludes. 0 means that the obstacle is in the VM itself and excludes every node.
    - `subject`: the storage, requirement, VM or group that the obstacle refers to, or ''.
    """

    obstacle: Obstacle
    nodes: int
    subject: str = ""


def format_refusal_tuples(refusals: Iterable[tuple[str, str, int]]) -> str:
    """Return a text that explains why no node can take a VM.

    Each refusal is a tuple of obstacle code, subject and number of nodes. An unknown code from a newer daemon is shown
    unchanged. The number of nodes is omitted if it is 0.
    """
    found = []
    for code, subject, nodes in refusals:
        if code == Obstacle.NEED.value:
            subject = describe_need(subject)
        noun = "nodes" if nodes > 1 else "node"
        counted = f" ({nodes} {noun})" if nodes else ""
        found.append(f"{WORDS.get(code, code)}{f' {subject}' if subject else ''}{counted}")
    return ", ".join(found) or "no node takes VMs now"


def format_loss_of(count: int) -> str:
    """Return `the loss of any node`, `the loss of any 2 nodes` and so on."""
    return f"the loss of any {count} nodes" if count > 1 else "the loss of any node"


def refusals_as_answers(refusals: Iterable[Refusal]) -> list[answers.Refusal]:
    """Return refusals as the answers have them."""
    return [{"obstacle": each.obstacle.value, "nodes": each.nodes, "subject": each.subject} for each in refusals]
