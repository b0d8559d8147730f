"""The actions that stop the watchdog, or arm it again (decisions/0009)."""

from dataclasses import dataclass

from corolistener.ids import Ticket


@dataclass(frozen=True, slots=True)
class DisarmWatchdog:
    """Disarm the watchdog permanently. Lane `watchdog`."""

    ticket: Ticket


@dataclass(frozen=True, slots=True)
class SwitchWatchdog:
    """Stop the watchdog of an idle node if the device allows it, or arm it again with the same timeout. Lane `watchdog`.

    Feeds have no effect while the watchdog is stopped.
    """

    ticket: Ticket
    on: bool
