"""The record of an isolation, which lasts as long as the block (safety rule 46)."""

from dataclasses import dataclass

LEFTOVER = -1
"""In place of a generation: the instance has no pending writes, and is destroyed after the isolation."""


@dataclass(frozen=True, slots=True)
class IsolatedVms:
    """The VMs that may have a process or pending writes on this node.

    - `generations`: each VM's UUID with the generation of its instance; 0 if the VM has no row yet; or LEFTOVER.
    - `storages`: their storages.
    - `recovery`: the number of recoveries in the ledger's version when the isolation began.
    """

    generations: tuple[tuple[str, int], ...]
    storages: tuple[str, ...]
    recovery: int
