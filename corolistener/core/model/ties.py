"""A tie is data that only the VM's present node has, so no other node may start the VM (safety rule 15).

A live migration carries this data to its destination. core/model/need_texts has the sentence for each tie.
"""

from dataclasses import dataclass
from enum import Enum, auto


class TieKind(Enum):
    """Which data it is."""

    LOCAL_DISK = auto()
    SAVED = auto()
    """The guest's saved memory."""
    NEWEST = auto()
    """A definition with other disks that the other nodes cannot get."""
    LAST_DISKS = auto()
    """The VM's instance had other disks than its definition, so not even the VM's own node starts the VM."""
    CHANGES = auto()
    """What has changed during a hold (safety rule 51)."""
    VARIABLES = auto()
    """The firmware's variables."""
    TPM_STATE = auto()
    UNKNOWN = auto()
    """Data that only a later release knows. It ties the VM like any other."""


class TieCause(Enum):
    """Why only that node has the data."""

    PLAIN = auto()
    """The kind says it all."""
    PLACE = auto()
    """`detail` is the place of the data. No copy replaces it."""
    NOT_COPIED = auto()
    """`detail` says why the cluster has no current copy."""
    RAN = auto()
    """`detail` lists the disks with and without which the instance ran."""
    HOLD = auto()
    EARLIER_HOLD = auto()
    UNWATCHED = auto()
    """A keeper could not check whether anything has changed."""
    MAY_HAVE_LEFT = auto()
    LEFT = auto()
    """The VM has migrated out of the cluster (safety rule 55)."""
    UNKNOWN = auto()
    """`detail` is the whole sentence. It was cut to its limit, or a later release wrote it."""


@dataclass(frozen=True, slots=True)
class Tie:
    """`detail` is only for people: no decision reads it."""

    kind: TieKind
    cause: TieCause = TieCause.PLAIN
    detail: str = ""
