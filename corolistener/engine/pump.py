"""The pump passes events to the core, one at a time, and queues the resulting actions in their lanes.

The driver (the daemon's event loop, or the simulator) posts events and calls `process_events`. Nothing here waits or reads a
clock: each call gets the time as `now`.
"""

import traceback
from collections import deque
from collections.abc import Mapping
from dataclasses import replace

from corolistener.core.invariants import check_invariants
from corolistener.core.machine import Core
from corolistener.core.model.config import Config
from corolistener.core.model.hold.records import NO_REPORT
from corolistener.core.protocol.actions import Action, Answer, Leave, Multicast, SetDeadline, SetPermit, TicketedAction
from corolistener.core.protocol.events import Event, Finished, HoldSeen, Outcome, Result, SendingLost, TimePassed
from corolistener.core.protocol.lanes import LaneKind, lane_kind, lane_of
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.protocol.messages import Message
from corolistener.engine.journal import Journal
from corolistener.engine.lanes import DEADLINES_MS, GoesOn, Lane
from corolistener.engine.ports import Cancel, Effect, Finish, Ring, Teller
from corolistener.engine.transport import Heard, Speech
from corolistener.errors import InvariantViolation
from corolistener.ids import Instant, Ticket
from corolistener.wire.ring import replace_invalid_unicode

MOST_EVENTS = 4096
MOST_SENDING = 256
SEND_AGAIN_MS = 20


def violation_from_exception(name: str, error: Exception) -> InvariantViolation:
    """Convert an unexpected exception into an InvariantViolation, after which the core makes no more decisions."""
    where = traceback.extract_tb(error.__traceback__)[-1]
    return InvariantViolation(name, f"{type(error).__name__}: {error} ({where.name}, line {where.lineno})")


class NoEffect:
    """A placeholder for an effect that this node does not have. Every action fails immediately."""

    def start(self, action: TicketedAction, finish: Finish) -> Cancel:
        finish(Outcome(Result.FAILED, f"this node cannot perform the action {type(action).__name__}"))
        return lambda: None


NO_EFFECT = NoEffect()


class Pump:
    """Runs one core with its lanes and its journal.

    - `broken`: the invariant violation that stopped the core, or None. After a violation, the node releases the master's
      duties, such as the cloud IP. The core then only keeps VMs suspended. The driver must then leave the group, and
      periodically report the group's members (core/broken).
    - `errors`: the exceptions that occurred after the node broke, as (place, traceback). The driver logs and removes them.
    - `steps`: the number of events that the core has processed. The process watchdog uses this number to detect progress.

    `process_events` and `post_event` never raise. Any error inside them calls `mark_broken`, which releases the duties. If the
    event loop died instead, the node would keep those duties.
    """

    def __init__(
        self,
        config: Config,
        effects: Mapping[LaneKind, Effect],
        ring: Ring,
        teller: Teller,
        deadlines_ms: Mapping[LaneKind, int] = DEADLINES_MS,
        goes_on: GoesOn = lambda _: False,
    ) -> None:
        self.core = Core(config)
        self.journal = Journal(self.core)
        self.ring = ring
        self.teller = teller
        self.events: deque[Heard] = deque()
        self.speech = Speech(config.me, config.pid)
        self.send_at: Instant | None = None
        self.broken: InvariantViolation | None = None
        self.errors: list[tuple[str, str]] = []
        self._reported: set[str] = set()
        self.steps = 0
        self._hold_report = NO_REPORT
        self._holds = False
        """Whether the keeper holds, by its own report. A core may break before it has read that."""
        self._revoked = False
        self.letting_go: list[Action] = []
        self.effects = effects
        self.deadlines_ms = deadlines_ms
        self.goes_on = goes_on
        self.lanes: dict[str, Lane] = {}

    def post_event(self, event: Heard) -> None:
        """Append an event to the queue.

        A full queue (MOST_EVENTS) means that the driver has stopped calling `process_events`. The node is then marked as
        broken.
        """
        if len(self.events) < MOST_EVENTS:
            self.events.append(event)
        else:
            self.mark_broken(InvariantViolation("events-bounded", f"{MOST_EVENTS} events waiting in the queue"))

    def _post_outcome(self, ticket: Ticket, outcome: Outcome) -> None:
        self.post_event(
            Finished(ticket, replace(outcome, why=replace_invalid_unicode(outcome.why)) if outcome.why else outcome)
        )

    def process_events(self, now: Instant) -> None:
        """Process all posted events, including any new events that the processing generates."""
        try:
            self._process_queue(now)
        except Exception as error:  # noqa: BLE001 - after any exception in the pump, the node must release everything
            if self.broken is not None:
                self._record_error("pump-runs", error)
            self.mark_broken(error if isinstance(error, InvariantViolation) else violation_from_exception("pump-runs", error))
        self._dispatch_broken_actions(now)

    def _process_queue(self, now: Instant) -> None:
        if (report := self.teller.hold_report()) != self._hold_report:
            self._hold_report = report
            self.events.appendleft(HoldSeen(report))
        self._holds = now < report.until
        if self.lanes:
            for lane in self.lanes.values():
                lane.cancel_if_timed_out(now, self.goes_on)
            self.lanes = {name: lane for name, lane in self.lanes.items() if not lane.idle}
        self._send_waiting_frames(now)
        while self.events:
            event = self.speech.receive(self.events.popleft(), now)
            if event is not None:
                self._step_core(event, now)
                for lane in self.lanes.values():
                    lane.start_next_if_idle(self.core.ring, now)
            self._send_waiting_frames(now)

    def process_timeouts(self, now: Instant) -> None:
        """Process timeouts. Call this at the time that `next_deadline` returned."""
        self.post_event(TimePassed())
        self.process_events(now)

    def next_deadline(self) -> Instant | None:
        """Return the time of the next timeout, or None if there is no timeout. The caller must call `process_timeouts` by that
        time."""
        if not self.lanes and not self.speech:
            return self.core.next_deadline()
        at = [self.core.next_deadline(), self.send_at, self.speech.delayed_until]
        at += [lane.expires for lane in self.lanes.values()]
        return min((instant for instant in at if instant is not None), default=None)

    @property
    def idle(self) -> bool:
        """True if no action is running, and nothing is waiting."""
        return not self.events and not self.speech and all(lane.idle for lane in self.lanes.values())

    def _step_core(self, event: Event, now: Instant) -> None:
        if self.broken is not None:
            self._step_broken_core(event, now)
            return
        before = self.core.mode
        actions = list[Action]()
        try:
            actions = self.core.step(event, now)
            check_invariants(self.core, actions, before, now)
            self.steps += 1
        except Exception as error:  # noqa: BLE001 - after a bug in the core, its next decisions cannot be trusted
            self.journal.record_step(self.core, now, event, actions)
            self.mark_broken(
                error if isinstance(error, InvariantViolation) else violation_from_exception("step-returns", error)
            )
        else:
            try:
                for action in actions:
                    self._dispatch_action(action, now)
            finally:  # last, because the journal's snapshots and its follower take longer than a takeover
                self.journal.record_step(self.core, now, event, actions)
        self._dispatch_broken_actions(now)

    def _step_broken_core(self, event: Event, now: Instant) -> None:
        """Run one step after a core failure: keep the VMs suspended, and feed the watchdog while their suspension is confirmed.

        If this step raises too, the watchdog is not fed.
        """
        try:
            self.letting_go += self.core.step(event, now)
        except Exception as error:  # noqa: BLE001 - the next event may still suspend a VM
            self._record_error("broken-step", error)
        self._dispatch_broken_actions(now)

    def _record_error(self, place: str, error: Exception) -> None:
        """Add an exception of a broken node to `errors`. Each line of code is reported once, because every step may fail."""
        where = traceback.extract_tb(error.__traceback__)[-1]
        if (line := f"{where.filename}:{where.lineno}") not in self._reported:
            self._reported.add(line)
            self.errors.append((place, "".join(traceback.format_exception(error))))

    def mark_broken(self, violation: InvariantViolation) -> None:
        """Mark the node as broken, so that it makes no more decisions. The next `process_events` releases all the node's
        resources.

        A node with a hold ends its process instead. Its VMs run on, and the next process may work.
        """
        if self.broken is not None:
            return
        if self._holds and not self._revoked:
            self.teller.save_journal_and_abort(violation)
        self.broken = violation
        self.speech.drop_outgoing()
        self.letting_go = self.core.enter_broken_mode()
        fields = (("name", violation.name), ("evidence", violation.evidence))
        self.letting_go.insert(0, Note(NoteCode.BROKEN, fields))

    def _dispatch_broken_actions(self, now: Instant) -> None:
        """Dispatch the actions of a broken node one by one. If one fails, the others are still dispatched."""
        while self.letting_go:
            try:
                self._dispatch_action(self.letting_go.pop(0), now)
            except Exception as error:  # noqa: BLE001 - the remaining actions must still release the duties
                self._record_error("broken-action", error)

    def _dispatch_action(self, action: Action, now: Instant) -> None:
        match action:
            case Note():
                self.teller.log_note(action)
            case Multicast(message):
                self._queue_and_send(message, now)
            case Answer():
                self.teller.send_answer(action)
            case SetDeadline(at):
                self.teller.set_deadline(at)
            case SetPermit(permit):
                self.teller.set_permit(permit)
                self._revoked = not permit.granted
            case Leave():
                self.teller.allow_exit()
            case _:
                self._get_or_create_lane(action).submit(action, self.core.ring, now)

    def _get_or_create_lane(self, action: TicketedAction) -> Lane:
        """Return the lane of an action. Each VM and each fenced node has its own lane, which exists only while it is in use."""
        name = lane_of(action)
        if name not in self.lanes:
            kind = lane_kind(action)
            self.lanes[name] = Lane(self.effects.get(kind, NO_EFFECT), self.deadlines_ms[kind], self._post_outcome)
        return self.lanes[name]

    def _queue_and_send(self, message: Message, now: Instant) -> None:
        """Queue a message for sending. If the queue is full (MOST_SENDING), first clear it and report `SendingLost` to the
        core."""
        if len(self.speech) >= MOST_SENDING:
            self.speech.drop_outgoing()
            self.post_event(SendingLost())
        self.speech.hides = self.core.hides_messages
        self.speech.hides_heartbeats = self.core.hides_heartbeats
        self.speech.queue_message(message)
        self._send_waiting_frames(now)

    def _send_waiting_frames(self, now: Instant) -> None:
        """Send the waiting frames. If the ring cannot take a frame now, that frame is retried later, so nothing is lost."""
        self.send_at = None
        while self.speech and (frame := self.speech.next_frame(now)) is not None:
            if not self.ring.send(*frame):
                self.send_at = Instant(now + SEND_AGAIN_MS)
                return
            self.speech.on_frame_sent(frame)
