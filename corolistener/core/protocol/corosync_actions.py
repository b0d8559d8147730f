"""Actions that control the local corosync. Lane `corosync`."""

from dataclasses import dataclass

from corolistener.ids import Ticket


@dataclass(frozen=True, slots=True)
class TellExpected:
    """Set the expected votes of votequorum on every member. Lane `corosync`."""

    ticket: Ticket
    votes: int


@dataclass(frozen=True, slots=True)
class StopCorosync:
    """Stop corosync on this node, and keep it stopped. Lane `corosync`."""

    ticket: Ticket


@dataclass(frozen=True, slots=True)
class StartCorosync:
    """Start corosync on this node. Lane `corosync`."""

    ticket: Ticket
