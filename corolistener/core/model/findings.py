"""What `corolistener check` has found on a member. No decision depends on it; the diagnosis and `plan` do."""

from dataclasses import dataclass

from corolistener.ids import NodeId

DISK_UNUSABLE = "disk-unusable"
DISK_MISSING = "disk-missing"
HOOK = "hook-missing"
LOCKS = "locks-unsafe"
VOLUMES = "volumes-wrong"
MIRROR_FULL = "mirror-full"
RUN_FULL = "run-full"
AGENT = "agent-unusable"
OTHER = "check-failed"
"""Any error that has no code of its own."""
MOST = 20
"""The number of findings that a member reports one by one. It sums the others up by their codes."""
TEXT_MOST = 500
"""In bytes."""


@dataclass(frozen=True, slots=True)
class NodeFinding:
    """One finding. `code` and `subject` identify it, because the text may change while it lasts.

    - `blocks`: True if it can spoil a failover.
    - `vm`: the VM that it is about, or ''.
    - `fenced`: the node whose fence agent it is about, or 0.
    """

    code: str
    subject: str
    text: str
    blocks: bool = False
    vm: str = ""
    fenced: NodeId = NodeId(0)

    @property
    def key(self) -> tuple[str, str]:
        return self.code, self.subject


Findings = tuple[NodeFinding, ...]
