"""Actions that control the local corosync."""

from dataclasses import dataclass

from corolistener.core.model.config import ConfigId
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


@dataclass(frozen=True, slots=True)
class MendConfig:
    """If corosync.conf must give way to the file of most nodes, replace it, and make corosync use the new file. Lane `config`.

    `known` is the file that the daemon last stored or accepted. The outcome has a `cluster` only if the file was replaced.
    """

    ticket: Ticket
    known: ConfigId
    in_force: ConfigId
