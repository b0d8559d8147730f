"""The state of this node's watchdog and of its graceful leave."""

from dataclasses import dataclass

from corolistener.ids import Instant, Ticket


@dataclass(slots=True)
class Watchdog:
    """The hardware watchdog. `timeout_ms`: 0 without a watchdog. `feeding`: the feed in flight. `starving`: since when this
    node does not feed it, so that the machine is reset. `disarming`: it is being disarmed."""

    timeout_ms: int = 0
    feed_at: Instant = Instant(0)
    feeding: Ticket | None = None
    starving: Instant | None = None
    declared_off: bool = False
    """This node has announced that it disarms the watchdog."""
    disarming: bool = False


@dataclass(slots=True)
class Leaving:
    """The state of a graceful leave. `emptying`: when this node began to wait for its VMs to go; None if it is not leaving."""

    emptying: Instant | None = None
    staying: Instant | None = None
    """The time since which this node is ready to leave, but stays because other leaving nodes need its votes."""
    ask_at: Instant = Instant(0)
    """The earliest time at which this leaving node requests maintenance for itself again."""
