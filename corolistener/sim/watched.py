"""An event pump that passes each outgoing message to the checkers at the moment when the core decides to send the message."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from corolistener.core.protocol.actions import Action
from corolistener.core.protocol.lanes import LaneKind
from corolistener.core.protocol.messages import Message
from corolistener.engine.ports import Effect
from corolistener.engine.pump import Pump
from corolistener.ids import Instant

if TYPE_CHECKING:
    from corolistener.sim.world import Daemon


class Crash(BaseException):
    """Raised to simulate a crash of the daemon between two outputs of its core."""


class Watched(Pump):
    """An event pump that checks each message when the core decides to send it. A later check would be wrong, because a correct
    message may become stale while it is queued for sending."""

    def __init__(self, daemon: "Daemon", ports: Mapping[LaneKind, Effect]) -> None:
        super().__init__(daemon.config, ports, daemon, daemon)
        self.daemon = daemon

    def pass_time(self, now: Instant) -> None:
        """Handle expired timers, and check that the next deadline is in the future. Otherwise the daemon would busy-loop."""
        super().pass_time(now)
        deadline = self.deadline()
        assert deadline is None or deadline > now, f"the daemon's next deadline ({deadline} ms) is not after now ({now} ms)"

    def _failed(self, place: str, error: Exception) -> None:
        """End the run. A real daemon only logs an exception that occurs after its core has failed."""
        self.daemon.world.heap.fail(error)

    def _dispatch(self, action: Action, now: Instant) -> None:
        if self.daemon.world.witness is not None:
            self.daemon.world.witness(self.daemon.machine.id, action)
        super()._dispatch(action, now)

    def _say(self, message: Message, now: Instant) -> None:
        vms = self.daemon.world.checker.vms
        if vms is not None:
            vms.decided(self.daemon.machine.id, message)
        super()._say(message, now)
