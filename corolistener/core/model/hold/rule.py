"""The keeper's rule: the keepers prolong among themselves a lease that has not lapsed. tests/models/hold.pml is its model.

Safety rule 49, the hold: The keepers prolong the lease of VMs that already run, for one lease after each beat that a quorum of
keepers has confirmed. A hold needs no daemon, and gives no right to start, resume or lead.

The invariant: a hold ends at most `lease_ms` after a moment at which this node shared a ring with a node of every quorum that
can act. Once hold and lease have both lapsed, only a daemon's new lease begins another hold.

The keeper's process and the simulator drive `Hold` in turns. The order within a turn is part of the invariant:

1. Fetch corosync's events.
2. Read the permit and the service's state, and then the clock. Pass them to `update_surroundings`.
   Pass the result of the last `drift_to_survey` to `on_survey_result`.
3. Pass the events to `on_new_ring` and `on_beat_delivered`, in their order.
4. Send what `take_due_beat` returns, publish `report`, and feed the watchdog if `may_feed_watchdog` allows it at that moment.
"""

from dataclasses import dataclass, field, replace

from corolistener.core.model.hold.drift import NO_DRIFT, Drift
from corolistener.core.model.hold.records import (
    NEVER,
    NO_REPORT,
    Beat,
    HoldReport,
    Permit,
    Sighting,
    Voters,
    end_after_duration_change,
)
from corolistener.ids import Instant, NodeId

UNCONFIRMED_MOST = 4
UNATTENDED_BEATS = 3
"""The VMs are unattended once the daemon has not renewed its lease for this number of beats."""
TRIPS = 3
"""A hold lasts only if this many beats come back within a lease. A slower beat may be lost, so a probe follows it."""
CATCH_UP_MS = 30_000
"""After this time with a lease, the daemon's own reports say what it cannot record, and the drift is dropped."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What the keeper finds on its host.

    - `permit`: None if no daemon of this boot has written one, or if it is void.
    - `serving`: the service may run here: it has a deadline, and no kill has succeeded.
    """

    permit: Permit | None = None
    serving: bool = False


@dataclass(slots=True)
class Listening:
    """The beats of one ring, whose sequence number is `ring`; 0 without corosync.

    - `heard_upto`: when this node sent its last beat that has come back.
    - `probe`: the last probe, until it is back. corosync keeps the order, so no earlier beat can arrive after it.
    - `probe_at`, `probe_ms`: when the next probe is due, and its back-off.
    - `unconfirmed`: for each such beat that asks to hold, the keepers that were heard from then on, with their voters.
    - `marks`: for each other keeper, `heard_upto` at its last beat. It asks to hold again only when that one is back.
    """

    ring: int = 0
    heard_from: Instant = NEVER
    heard_upto: Instant = NEVER
    in_flight: Beat | None = None
    next_at: Instant = NEVER
    probe: Beat | None = None
    probe_at: Instant = NEVER
    probe_ms: int = 0
    unconfirmed: dict[Instant, dict[NodeId, Voters]] = field(default_factory=dict)
    marks: dict[NodeId, Instant] = field(default_factory=dict)
    sightings: dict[NodeId, Sighting] = field(default_factory=dict)

    @property
    def waits(self) -> bool:
        """True while a beat or a probe of this keeper may still arrive."""
        return self.in_flight is not None or self.probe is not None


class Hold:
    """The hold of the node `me`. `report` is the last report of an earlier keeper of this boot."""

    def __init__(self, me: NodeId, report: HoldReport = NO_REPORT) -> None:
        self.me = me
        self.report = report
        self._until = report.until
        self._lease_ms = report.lease_ms
        self._leased_until = report.leased_until
        self._serves_until = report.serves_until
        self._around = Surroundings()
        self._beats = Listening()
        self._drifts = dict(report.drifts)
        self._attended_since: Instant | None = None

    def update_surroundings(self, around: Surroundings) -> None:
        """Take the facts of this turn."""
        self._around = around
        permit = around.permit
        if permit is not None:
            self._until = end_after_duration_change(self._until, self._lease_ms, permit.lease_ms)
            self._leased_until = permit.leased_until or end_after_duration_change(
                self._leased_until, self._lease_ms, permit.lease_ms
            )
            self._serves_until = permit.serves_until or self._serves_until
            self._lease_ms = permit.lease_ms
        if permit is None or not permit.granted:
            self._end_hold()

    def drift_to_survey(self, now: Instant) -> Drift | None:
        """Return the drift from which libvirt's files must be compared with the ledger; None if no comparison is needed."""
        if self._is_unattended(now):
            return self._drift
        if self._drift == NO_DRIFT:
            return None
        return Drift(changed=self._drift.astray, astray=self._drift.astray)  # no daemon can find these in the files

    def on_survey_result(self, found: Drift | None, now: Instant) -> None:
        """Take the newest result of a comparison, if there is one. A change under a working daemon is no drift."""
        unattended = self._is_unattended(now)
        if unattended or now >= self._leased_until:
            self._attended_since = None
        elif self._attended_since is None:
            self._attended_since = now
        elif now >= self._attended_since + CATCH_UP_MS:
            found = NO_DRIFT
        if found is None:
            return
        drift = found.limited_to() if unattended else self._drift.still_unrecorded(found)
        if drift != self._drift:
            self._beats.next_at = now
            self._record_drift(self.me, drift)

    def on_new_ring(self, ring: int, now: Instant) -> None:
        """Begin anew, because the beats of another ring confirm nothing. The keeper must have joined its group."""
        self._beats = Listening(ring, heard_from=now)

    def on_corosync_lost(self) -> None:
        """End the hold, because corosync is gone. That is how a master ends it without a fence agent."""
        self._beats = Listening()
        self._end_hold()

    def next_beat_at(self) -> Instant | None:
        """Return when the next beat or probe is due; None while it waits for a permit or a ring."""
        permit = self._around.permit
        if permit is None or not permit.beat_ms or not self._beats.ring:
            return None
        if self._beats.waits:
            return self._beats.probe_at
        return self._beats.next_at

    def take_due_beat(self, now: Instant) -> Beat | None:
        """Return the beat to send now. If corosync refuses it, the caller must repeat it until the ring changes."""
        permit = self._around.permit
        due = self.next_beat_at()
        if permit is None or due is None or now < due:
            return None
        if self._beats.waits:
            return self._start_probe(permit, now)
        self._beats.next_at = Instant(now + permit.beat_ms)
        self._beats.probe_at = Instant(now + permit.lease_ms // TRIPS)
        self._beats.probe_ms = 2 * permit.beat_ms
        self._beats.in_flight = Beat(self._beats.ring, now, self._may_renew(now), permit.voters, self._drift)
        return self._beats.in_flight

    def on_beat_delivered(self, node: NodeId, beat: Beat, now: Instant) -> None:
        """Take a beat that corosync has delivered."""
        beats = self._beats
        if beat.ring != beats.ring:
            return
        if node != self.me:
            self._on_peer_beat(node, beat, now)
        elif beat == beats.in_flight:
            self._on_own_beat_returned(beat, now)
        elif beat == beats.probe:
            beats.probe = None
            beats.in_flight = None
            return
        else:
            return
        for keepers in beats.unconfirmed.values():
            keepers[node] = beat.voters
        self._renew_from_confirmed_beats(now)

    def may_feed_watchdog(self, now: Instant) -> bool:
        """Return whether the keeper may feed the watchdog."""
        return now < self._until and not self._service_overruns(now)

    @property
    def _drift(self) -> Drift:
        return self._drifts.get(self.me, NO_DRIFT)

    def _start_probe(self, permit: Permit, now: Instant) -> Beat:
        """Return a beat that asks for nothing and confirms nothing.

        The overdue beat may only be late. The other keepers would then date a second request to hold after its arrival
        (`marks`), and take that for the proof that this node's service had ended by then.
        """
        beats = self._beats
        beats.probe_ms = min(2 * beats.probe_ms, permit.lease_ms)
        beats.probe_at = Instant(now + beats.probe_ms)
        beats.probe = Beat(beats.ring, now, False, Voters(), self._drift)
        return beats.probe

    def _is_unattended(self, now: Instant) -> bool:
        """Return whether the daemon has missed UNATTENDED_BEATS renewals. That outlasts the hold, because the VMs run on until
        the reset."""
        permit = self._around.permit
        if permit is None or not permit.granted:
            return False
        return now >= self._leased_until - self._lease_ms + UNATTENDED_BEATS * permit.beat_ms

    def _record_drift(self, node: NodeId, drift: Drift) -> None:
        if drift != self._drifts.get(node, NO_DRIFT):
            self._drifts[node] = drift
            drifts = tuple((each, self._drifts[each]) for each in sorted(self._drifts) if self._drifts[each] != NO_DRIFT)
            self.report = replace(self.report, drifts=drifts)

    def _on_peer_beat(self, node: NodeId, beat: Beat, now: Instant) -> None:
        beats = self._beats
        if node not in beats.marks:
            beats.next_at = now  # a change of the ring has used most of that node's hold
        if beat.holds:
            beats.sightings[node] = Sighting(node, beats.marks.get(node, NEVER), now)
        self._record_drift(node, beat.drift)
        beats.marks[node] = beats.heard_upto

    def _on_own_beat_returned(self, beat: Beat, now: Instant) -> None:
        beats = self._beats
        beats.in_flight = None
        beats.heard_upto = beat.sent_at
        if beat.holds and self._may_renew(now):
            beats.unconfirmed[beat.sent_at] = {}
        if len(beats.unconfirmed) > UNCONFIRMED_MOST:
            del beats.unconfirmed[min(beats.unconfirmed)]
        if list(beats.unconfirmed) != [beat.sent_at]:
            self._rebuild_report()  # otherwise the renewal does, so that the daemon reads one report for each beat

    def _renew_from_confirmed_beats(self, now: Instant) -> None:
        unconfirmed = self._beats.unconfirmed
        for sent_at, keepers in list(unconfirmed.items()):
            if self.me in confirming_keepers(keepers):
                del unconfirmed[sent_at]
                if self._may_renew(now):
                    self._until = Instant(max(self._until, sent_at + self._lease_ms))
                self._rebuild_report()

    def _may_renew(self, now: Instant) -> bool:
        permit = self._around.permit
        if permit is None or self._service_overruns(now):
            return False
        if permit.most_ms is not None and now >= self._leased_until + permit.most_ms:
            return False
        return now < max(self._until, self._leased_until)

    def _service_overruns(self, now: Instant) -> bool:
        permit = self._around.permit
        has_service = permit is not None and permit.serves_until is not None
        return has_service and self._around.serving and now >= self._serves_until

    def _end_hold(self) -> None:
        self._until = NEVER
        self._leased_until = NEVER
        if self.report.until or self.report.leased_until:
            self._rebuild_report()

    def _rebuild_report(self) -> None:
        self.report = HoldReport(
            until=self._until,
            lease_ms=self._lease_ms,
            leased_until=self._leased_until,
            serves_until=self._serves_until,
            ring=self._beats.ring,
            heard_from=self._beats.heard_from,
            heard_upto=self._beats.heard_upto,
            sightings=tuple(self._beats.sightings.values()),
            drifts=self.report.drifts,
        )


def confirming_keepers(keepers: dict[NodeId, Voters]) -> set[NodeId]:
    """Return the largest set of these keepers that satisfies the permits of all its members.

    If the votes have changed, every quorum of the former kind has a keeper with the newer permit.
    """
    satisfied = {voters for voters in set(keepers.values()) if voters.satisfied_by(keepers)}
    rest = {node: voters for node, voters in keepers.items() if voters in satisfied}
    if len(rest) == len(keepers):
        return set(rest)
    return confirming_keepers(rest)
