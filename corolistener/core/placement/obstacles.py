"""Why a VM cannot go to a node: the codes for programs, and the texts for the log, refused requests and the CLI."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum


class Obstacle(Enum):
    """Why a node cannot take a VM, in order: the most lasting obstacle first. Only a node's first obstacle is reported."""

    IMMOVABLE = "immovable"
    CONTRADICTION = "together-and-apart"
    FORBIDDEN = "node-not-allowed"
    NAME = "name-taken"
    STORAGE = "storage-not-reached"
    NEED = "need-missing"
    TOGETHER = "together"
    APART = "apart"
    LIMIT = "vm-limit"
    CPUS = "not-enough-cpus"
    MEMORY = "not-enough-memory"


WORDS = {
    "immovable": "it cannot be migrated:",
    "together-and-apart": "its groups contradict each other",
    "node-not-allowed": "it may not run there",
    "name-taken": "another VM there has its name",
    "storage-not-reached": "the storage is not reached",
    "need-missing": "missing there:",
    "together": "it has to be with",
    "apart": "it must not be with",
    "vm-limit": "as many VMs as are allowed",
    "not-enough-cpus": "not enough cpus",
    "not-enough-memory": "not enough memory",
}
"""The text for each `Obstacle`. The subject of a refusal, if there is one, is appended to the text."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """An obstacle, and how many nodes it excludes. `subject`: the storage, need, VM or group that it is about, or ''.

    `nodes` 0: the obstacle is the VM itself, and it excludes every node.
    """

    obstacle: Obstacle
    nodes: int
    subject: str = ""


def explained(refusals: Iterable[tuple[str, str, int]]) -> str:
    """Return a text that explains why no node takes a VM. Each refusal: the code (a newer daemon may send an unknown one), the
    subject, and the number of nodes (not shown if 0)."""
    found = []
    for code, subject, nodes in refusals:
        counted = f" ({nodes} node{'s' * (nodes > 1)})" if nodes else ""
        found.append(f"{WORDS.get(code, code)}{f' {subject}' if subject else ''}{counted}")
    return ", ".join(found) or "no node takes VMs now"
