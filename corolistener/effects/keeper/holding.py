"""Drives the rule of the hold (core/model/hold/rule) on corosync. It has its own thread, because corosync may hang."""

import _thread
import os
import select
import time
from collections.abc import Callable

from corolistener.core.model.hold.records import Beat, HoldReport, Permit
from corolistener.core.model.hold.rule import Hold, Surroundings
from corolistener.corosync import cpg
from corolistener.corosync.errors import CsError, TryAgain
from corolistener.effects.keeper import beats, files, hold_files
from corolistener.effects.keeper.feeder import Feeder, require_before_deadline
from corolistener.effects.keeper.groups import Connection
from corolistener.effects.keeper.notices import Notices
from corolistener.effects.keeper.output import Changes
from corolistener.effects.keeper.surveyor import Surveyor
from corolistener.ids import Instant, NodeId

TURN_MS = 250
"""The longest time between two turns."""
AGAIN_MS = 20
"""The pause before a beat is repeated that corosync has refused."""
REST_MS = 5
"""The shortest time between two turns, so that a flood of messages cannot occupy a processor at real-time priority."""
FEED_MS = 400
FRESH_MS = 250
"""A feed needs a permit that was read within this time, which must fit into `margin_ms`."""
STACK_BYTES = 4 << 20
"""cpg_dispatch alone needs 1 MiB."""
UNKNOWN = NodeId(0)


class Holding:
    """The part of the keeper that holds.

    - `serving`: returns whether the service may run here.
    - `needed_until`: until this time, a hold of this node or of another node may depend on this keeper.
    """

    def __init__(self, run: str, serving: Callable[[], bool]) -> None:
        self.run = run
        self.serving = serving
        self.needed_until = 0
        self.feeder = Feeder(run)
        self.surveyor = Surveyor(run)
        self._notices = Notices(run)
        self._problem = Changes()

    def start_threads(self) -> None:
        """Start the threads. Raises OSError or RuntimeError."""
        hold_files.remove_doubtful_permit(self.run)
        _thread.stack_size(STACK_BYTES)
        _thread.start_new_thread(self.feeder.serve_forever, ())
        _thread.start_new_thread(self.surveyor.compare_forever, ())
        _thread.start_new_thread(self.surveyor.store_forever, ())
        _thread.start_new_thread(self._hold_forever, ())

    def load_permit(self) -> Permit | None:
        """Read the permit. Remove it after a daemon without holds has taken over, whose leave would remove the evidence."""
        permit = hold_files.read_permit(self.run)
        if permit is None and hold_files.has_old_daemon_taken_over(self.run):
            hold_files.remove_permit(self.run)
        return permit

    def _hold_forever(self) -> None:
        while True:
            try:
                permit = self.load_permit()
                if permit is not None and permit.beat_ms:
                    self._beat_if_lock_is_free()
            except Exception as error:  # noqa: BLE001 - the next attempt continues from the report, like a new keeper
                self._problem.log_if_new(f"cannot hold the VMs: {error!r}")
            time.sleep(TURN_MS / 1000)

    def _beat_if_lock_is_free(self) -> None:
        """Beat until corosync is gone, unless another keeper beats for this node."""
        lock = files.try_lock(self.run, hold_files.BEATING)
        if lock is None:
            return
        try:
            self._connect_and_beat(lock)
        except TryAgain:
            pass  # corosync synchronises a ring, and takes no new member
        except CsError:
            hold = Hold(UNKNOWN, hold_files.read_report(self.run))
            hold.on_corosync_lost()
            hold_files.write_report(self.run, hold.report)
            self._notices.log_state_change(self.load_permit(), hold.report, files.now_ms())
        finally:
            os.close(lock)

    def _connect_and_beat(self, lock: int) -> None:
        connection = Connection()
        try:
            turns = Turns(self, connection, self._notices)
            while os.fstat(lock).st_nlink:  # in a new run directory, another keeper could get the lock
                pause_ms = turns.take_turn()
                time.sleep(REST_MS / 1000)
                select.select([connection], [], [], max(0, pause_ms - REST_MS) / 1000)
        finally:
            self.feeder.request_feed(lambda: False)
            connection.close()


class Turns:
    """The turns on one connection to corosync."""

    def __init__(self, holding: Holding, connection: Connection, notices: Notices) -> None:
        self._holding = holding
        self._connection = connection
        self._notices = notices
        self._published: HoldReport = hold_files.read_report(holding.run)
        self._hold = Hold(connection.me, self._published)
        self._unsent: Beat | None = None
        self._feed_at = 0

    def take_turn(self) -> int:
        """Take one turn, in the order that the rule demands. Return the ms until the next turn."""
        events = self._connection.receive_events()
        read_at = files.now_ms()
        permit = self._holding.load_permit()
        around = Surroundings(permit, self._holding.serving())
        now = _current_instant()
        self._hold.update_surroundings(around)
        self._hold.on_survey_result(self._holding.surveyor.latest_drift(), now)
        for event in events:
            self._on_cpg_event(event, permit, now)
        self._send_due_beat(now)
        self._write_report_if_changed()
        self._request_feed_if_due(read_at, now)
        self._holding.surveyor.request_survey_and_store(self._hold.drift_to_survey(now), self._hold.report.drifts)
        self._notices.log_state_change(permit, self._hold.report, now)
        return self._ms_until_next_turn(now)

    def _on_cpg_event(self, event: cpg.Value, permit: Permit | None, now: Instant) -> None:
        if isinstance(event, cpg.RingChanged):
            self._unsent = None
            self._hold.on_new_ring(event.ring.seq, now)
        elif isinstance(event, cpg.Delivered) and (beat := beats.decode(event.message)) is not None:
            self._hold.on_beat_delivered(NodeId(event.node), beat, now)
            if beat.holds and permit is not None:
                self._holding.needed_until = now + 2 * permit.lease_ms

    def _send_due_beat(self, now: Instant) -> None:
        self._unsent = self._unsent or self._hold.take_due_beat(now)
        if self._unsent is not None and self._connection.try_send(beats.encode(self._unsent)):
            self._unsent = None

    def _write_report_if_changed(self) -> None:
        if self._hold.report != self._published:
            hold_files.write_report(self._holding.run, self._hold.report)
            self._published = self._hold.report

    def _request_feed_if_due(self, read_at: int, now: Instant) -> None:
        if now >= self._feed_at and self._hold.may_feed_watchdog(now):
            self._feed_at = now + FEED_MS
            self._holding.feeder.request_feed(
                lambda: require_before_deadline(read_at + FRESH_MS) and self._hold.may_feed_watchdog(_current_instant())
            )

    def _ms_until_next_turn(self, now: Instant) -> int:
        if self._unsent is not None:
            return AGAIN_MS
        due = self._hold.next_beat_at()
        return TURN_MS if due is None else min(TURN_MS, due - now)


def _current_instant() -> Instant:
    return Instant(files.now_ms())
