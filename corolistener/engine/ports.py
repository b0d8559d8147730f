"""The interfaces that the engine needs: the daemon implements them with real systems, the simulator with virtual ones."""

from collections.abc import Callable
from typing import Protocol

from corolistener.core.model.hold.records import HoldReport, Permit
from corolistener.core.protocol.actions import Answer, TicketedAction
from corolistener.core.protocol.events import Outcome
from corolistener.core.protocol.log_codes import Note
from corolistener.core.protocol.messages import Message
from corolistener.errors import InvariantViolation
from corolistener.ids import Instant

Finish = Callable[[Outcome], None]
Cancel = Callable[[], None]


class Effect(Protocol):
    """Executes the actions of one lane.

    `start` begins the action and returns at once. The effect must call `finish` exactly once, from the event loop, and never
    from within the `start` call of another action.

    `start` returns a cancel function, which stops the action or at least stops waiting for it. The lane calls that function
    after a timeout, or when a releasing action preempts the running action. A later call of `finish` is ignored.
    """

    def start(self, action: TicketedAction, finish: Finish) -> Cancel: ...


class Ring(Protocol):
    """Sends bytes to the group.

    `send` returns False if the ring cannot accept the bytes now; the engine then retries. The argument `message` is the whole
    message if these bytes are its last part. It is None if more parts follow.
    """

    def send(self, data: bytes, message: Message | None) -> bool: ...


class Teller(Protocol):
    """Receives log entries, answers to operators, and the signal that the process may exit. Talks to the keeper."""

    def log_note(self, note: Note) -> None: ...

    def send_answer(self, answer: Answer) -> None: ...

    def set_deadline(self, at: Instant) -> None: ...

    def set_permit(self, permit: Permit) -> None:
        """Store the permit for the keeper, or raise."""

    def hold_report(self) -> HoldReport:
        """Return the keeper's newest report. This is called before every run of the pump, so it must be fast."""

    def save_journal_and_abort(self, violation: InvariantViolation) -> None:
        """Save the journal, and end the process as a crash would."""

    def allow_exit(self) -> None: ...
