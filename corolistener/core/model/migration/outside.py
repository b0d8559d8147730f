"""The mark in the row of a VM that has migrated out of the cluster, or may have (safety rule 55).

A mark is stored as a tie of the kind LAST_DISKS. So the VM starts only by force.
"""

from dataclasses import dataclass, replace
from enum import Enum

from corolistener.core.model import needs
from corolistener.core.model.rows import Placed
from corolistener.core.model.ties import Tie, TieCause
from corolistener.core.model.vm import Vm
from corolistener.ids import Instant

RETURN = "return"
"""The job in the request for a migration back. Its source is no member, so libvirt's job is unknown."""


class Mark(Enum):
    MAY_HAVE_LEFT = "may-have-left"
    LEFT = "left"


TIES = {
    Mark.LEFT: Tie(needs.LAST_DISKS, TieCause.LEFT),
    Mark.MAY_HAVE_LEFT: Tie(needs.LAST_DISKS, TieCause.MAY_HAVE_LEFT),
}


class Passage(Enum):
    """What the source knows about a migration that the cluster does not follow."""

    SENDING = "sending"
    """The guest still runs here, so the target cannot run it."""
    UNKNOWN = "unknown"
    FAILED = "failed"
    DONE = "done"


@dataclass(frozen=True, slots=True)
class Emigration:
    """Such a migration, of the instance with this generation.

    - `since`: when this process first saw the transfer.
    - `committed`: True if the ledger has committed its mark.
    """

    uuid: str
    generation: int
    stage: Passage
    since: Instant = Instant(0)
    committed: bool = False


def mark_of(vm: Vm) -> Mark | None:
    ties = needs.ties_of(vm, needs.LAST_DISKS)
    if not ties:
        return None
    return next((mark for mark, tie in TIES.items() if tie in ties), None)


def with_mark(vm: Vm, mark: Mark | None) -> Vm:
    """Return the VM with only this mark."""
    plain = needs.without_ties(vm, TIES.values())
    return plain if mark is None else needs.with_ties(plain, [TIES[mark]])


def differs_only_in_mark(old: Placed | None, new: Placed) -> bool:
    """Return whether the mark has changed, and nothing else."""
    if old is None or mark_of(old.vm) is mark_of(new.vm):
        return False
    return new == replace(old, vm=with_mark(old.vm, mark_of(new.vm)))


def has_left(row: Placed) -> bool:
    """Return whether the cluster has let the VM go. For a VM that only may have left, an operator's stop decides that."""
    return not row.on and mark_of(row.vm) is not None
