"""Membership and quorum as corosync itself sees them (libquorum, model V1)."""

from __future__ import annotations

from enum import IntEnum
from typing import NamedTuple

from ._quorum import ffi, lib
from .quorum_tracker import Tracker
from .values import RingId


class Type(IntEnum):
    """Whether corosync has a quorum provider. Without a provider (FREE), every partition counts as quorate."""

    FREE = 0
    SET = 1


class QuorumChanged(NamedTuple):
    """An event that reports the nodes of the partition with the id `ring`, and whether that partition is quorate."""

    quorate: bool
    ring: RingId
    nodes: tuple[int, ...]


class NodelistChanged(NamedTuple):
    """An event that lists the nodes of the new `ring`, and the nodes that joined or left since the previous ring."""

    ring: RingId
    members: tuple[int, ...]
    joined: tuple[int, ...]
    left: tuple[int, ...]


Value = QuorumChanged | NodelistChanged


class Quorum(Tracker):
    """A connection to the quorum service. After trackstart(), dispatch() returns QuorumChanged and NodelistChanged.

    `type` shows whether there is a quorum provider.
    """

    def __init__(self) -> None:
        """Connect to corosync. Raises LibraryUnavailable (not running), Access (permission denied) or TryAgain (busy)."""
        super().__init__()
        self.type = Type(self._kind)

    def dispatch(self) -> list[Value]:
        """Return the events since the last call, oldest first. Never blocks. See `Handle` for the errors."""
        return [
            NodelistChanged(RingId(*ring), *nodes) if quorate is None else QuorumChanged(quorate, RingId(*ring), *nodes)
            for quorate, ring, nodes in self.changes()
        ]

    def getquorate(self) -> bool:
        """Whether this node's partition is quorate now."""
        quorate = ffi.new("int *")
        self._call_checked(lib.quorum_getquorate, quorate)
        return bool(quorate[0])

    def trackstop(self) -> None:
        """Stop tracking. Succeeds even if trackstart() was never called."""
        self._call_checked(lib.quorum_trackstop)
