"""The state of this node's watchdog."""

from dataclasses import dataclass
from enum import Enum

from corolistener.core.membership.waiver import Waiver
from corolistener.core.model.later import Later
from corolistener.ids import Instant, Ticket


class DeviceState(Enum):
    """What this node knows about its device. The values are keys of `status`."""

    ABSENT = "absent"
    ARMED = "armed"
    STOPPING = "stopping"
    STOPPED = "stopped"
    STUCK = "stuck"
    """The stop has finished, but the device cannot be stopped (nowayout)."""
    ARMING = "arming"
    UNKNOWN = "unknown"
    """The last attempt to stop or arm the device has not succeeded."""
    LOST = "lost"
    """The device could not be armed again. The ledger still has its timeout."""


class Closing(Enum):
    """How far a leaving daemon has given the device up (`closing`). That can begin in any state of the device."""

    OPEN = "open"
    ANNOUNCED = "announced"
    CLOSED = "closed"
    CLOSED_UNANNOUNCED = "closed-unannounced"


@dataclass(slots=True)
class Watchdog:
    """The hardware watchdog.

    - `switching`: the action in flight while the device is `STOPPING` or `ARMING`.
    - `private`: True if this process has started the watchdog, and has had no other node in its ring.
    - `feeding`: the feed in flight. `starving`: when the first feed was left out.
    - `timeout_ms`: the device's timeout; 0 if the node has no watchdog.
    - `feeds_slowly`: as in `WatchdogArmed`.
    - `wanted_ms`: the timeout that it should have (core/vms/isolation/timeouts); 0 if it keeps the one that it has.
    - `coming_ms`: while the timeout is being changed, the longest that the device may be given. Otherwise 0.
    - `asked_ms`: the last timeout that this process has asked of the device, which may have accepted only a shorter one.
    - `offer`: what this node announces about isolation, beside the timeout.
    """

    device: DeviceState = DeviceState.ABSENT
    switching: Ticket | None = None
    closing: Closing = Closing.OPEN
    private: bool = False

    feed_at: Instant = Instant(0)
    fed_at: Instant = Instant(0)
    feeding: Ticket | None = None
    starving: Instant | None = None

    timeout_ms: int = 0
    feeds_slowly: bool = False
    wanted_ms: int = 0
    coming_ms: int = 0
    asked_ms: int = 0

    waiver: Waiver = Waiver.NONE
    offer: Later = ()

    @property
    def resting(self) -> bool:
        """True if the device may be stopped, although the other nodes rely on its timeout."""
        return self.device not in (DeviceState.ABSENT, DeviceState.ARMED)

    @property
    def stopped(self) -> bool:
        """True if the device is stopped as far as it can be."""
        return self.device in (DeviceState.STOPPED, DeviceState.STUCK)

    @property
    def declared_off(self) -> bool:
        """True if this node has announced that it will give the device up."""
        return self.closing in (Closing.ANNOUNCED, Closing.CLOSED)

    @property
    def closed(self) -> bool:
        return self.closing in (Closing.CLOSED, Closing.CLOSED_UNANNOUNCED)

    @property
    def longest_ms(self) -> int:
        """The timeout that other nodes may rely on; 0 if the node has no watchdog."""
        return self.timeout_ms and max(self.timeout_ms, self.coming_ms)
