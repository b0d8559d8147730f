"""Decides which node sends a notification, and when. Pure: messages in, messages and jobs out.

Every node with a due subject claims its topic. All nodes hear the claims in the same order, and the first claim wins. The
winner sends one notification for all subjects of the topic, and announces the result. If it fails, dies or is cut off, the
others claim again. So a notification can arrive twice, with the same id, but does not depend on one node.

The master is not the sender, because it may have failed or lack a route to the receiver, and a part without a quorum has no
master. For the same reason, every node remembers the sent subjects itself: the ledger needs a quorum. A node without [notify]
sends nothing, and the others report for it.
"""

import hashlib
from collections import deque
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

import msgspec

from corolistener.history.alerts import ENDED_MS, EVERY, NEVER, UNSEEN, Due, Explained
from corolistener.wire.notices import (
    ANNOUNCES,
    MAIL,
    NO_QUORUM,
    OPEN,
    OVER,
    PROBLEM,
    PROBLEM_OVER,
    TOPICS,
    Claim,
    Job,
    Notice,
    Outcome,
    Result,
    Tested,
    Told,
)

RETRIES_MS = (5000, 15_000, 60_000, 180_000, *[600_000] * 5)
"""The pauses between the attempts of the whole cluster. After the last attempt, the notification is given up."""
TURN_MS = 2000
"""The extra pause of a node for each of its own failures, so that other nodes try first."""
ATTEMPT_MS = 60_000
"""The time after which the daemon ends a sending process. A claim lasts a little longer."""
CLAIM_MS = ATTEMPT_MS + 10_000
UNHEARD_MS = 10_000
"""If corosync has not delivered this node's claim after this time, the node acts alone."""
SETTLE_MS = 2000
"""The pause after a node has joined, in which the nodes exchange what they have sent."""
BURST = 3
BURST_MS = 3_600_000
GAP_MS = 900_000
"""After BURST notifications of a topic within BURST_MS, the next ones are GAP_MS apart. Each has all new subjects."""
FORGET_MS = {NO_QUORUM: 0, OVER: ENDED_MS, PROBLEM_OVER: ENDED_MS}
FORGET_OTHERS_MS = 60_000
"""A subject can be notified again when it has been gone for this time."""
MEMORY = "notifications"
"""The name of the file in the state directory that has `Kept`."""


class Failure(msgspec.Struct, frozen=True):
    """The last failure of a channel. `final` is True if no further attempt follows."""

    node: int
    topic: str
    why: str
    final: bool


class Kept(msgspec.Struct):
    """What a daemon leaves for the next process and for `check`. `told` has the subjects by channel and topic."""

    ended: list[str] = []
    told: dict[str, dict[str, list[str]]] = {}
    failures: dict[str, Failure] = {}
    witnessed: list[str] = []
    lapsed: dict[str, list[str]] = {}


def load_kept_state(data: object, age_s: float) -> Kept:
    """Return the content of the file MEMORY. Invalid data counts as empty. Old incidents are not worth a notification."""
    try:
        kept = msgspec.convert(data, Kept)
    except msgspec.ValidationError:
        return Kept()
    return kept if age_s * 1000 < ENDED_MS else msgspec.structs.replace(kept, ended=[])


@dataclass(slots=True)
class Slot:
    """The state of one topic on one channel.

    - `told`: the subjects that need no notification. `gone`: since when those have been over that are not current.
    - `holder`, `until`: the winner of the claim, and when the claim expires. `asked`: the time of this node's unheard claim.
    - `failures`, `own_failures`, `retry_at`: the failed attempts of all nodes and of this node, and the end of the pause.
    - `sent`: the times of the last notifications.
    - `witnessed`: the told problems that this node has seen itself. Only such a node can know of the end.
    - `lapsed`: the told problems that have been `UNSEEN` since. They are sent again if they return.
    """

    told: set[str]
    gone: dict[str, int] = field(default_factory=dict)
    holder: int | None = None
    until: int = 0
    asked: int | None = None
    salt: str = ""
    failures: int = 0
    own_failures: int = 0
    retry_at: int = 0
    sent: deque[int] = field(default_factory=lambda: deque(maxlen=BURST))
    witnessed: set[str] = field(default_factory=set)
    lapsed: set[str] = field(default_factory=set)

    def unsent_subjects(self, current: Mapping[str, int]) -> dict[str, int]:
        """Return the subjects that need a notification, with their times."""
        told = self.told - self.lapsed
        return {name: at for name, at in current.items() if name not in told and at < NEVER}

    def is_backing_off(self, now: int) -> bool:
        """Return whether the rate limit or the pause before a retry forbids a notification now."""
        limited = len(self.sent) == BURST and now < min(self.sent[0] + BURST_MS, self.sent[-1] + GAP_MS)
        return limited or now < self.retry_at

    def reset_attempts(self) -> None:
        self.salt = ""
        self.failures = 0
        self.own_failures = 0
        self.retry_at = 0


class Outbox:
    """One node's part. A returned `Notice` must go to the group, and each returned `Job` must end in `on_job_finished`.

    `seed` differs for each daemon process.
    """

    def __init__(self, me: int, cluster: str, seed: str, kept: Kept) -> None:
        self._me = me
        self._cluster = cluster
        self._seed = seed
        self._kept = dict(kept.told)
        self._slots: dict[tuple[str, str], Slot] = {}
        self._due: Due = {}
        self._explained: Explained = {}
        self._quiet_until = 0
        self._delay_ms = FORGET_OTHERS_MS
        self._witnessed = kept.witnessed
        self._lapsed = kept.lapsed
        self.failures = dict(kept.failures)

    def configure_channels(self, channels: Collection[str], ended: Collection[str]) -> None:
        """Use these channels. A new channel does not get the incidents that have already `ended`."""
        self._slots = {
            (channel, topic): self._slots.get((channel, topic))
            or Slot(set(self._kept.get(channel, {OVER: ended}).get(topic, ())))
            for channel in channels
            for topic in TOPICS
        }
        for channel in channels:
            self._slots[channel, PROBLEM].witnessed.update(self._witnessed)
            self._slots[channel, PROBLEM].lapsed.update(self._lapsed.get(channel, ()))
        self._witnessed = []
        self._lapsed = {}
        self._kept = {}
        self.failures = {channel: each for channel, each in self.failures.items() if channel in channels}

    def _sent_subjects_by_channel(self) -> dict[str, dict[str, list[str]]]:
        found: dict[str, dict[str, list[str]]] = {}
        for (channel, topic), slot in self._slots.items():
            found.setdefault(channel, {})[topic] = sorted(slot.told)
        return found

    def state_to_keep(self, ended: Collection[str]) -> Kept:
        """Return what the next process needs."""
        witnessed = {each for slot in self._slots.values() for each in slot.witnessed}
        lapsed = {channel: sorted(slot.lapsed) for (channel, _), slot in self._slots.items() if slot.lapsed}
        return Kept(list(ended), self._sent_subjects_by_channel(), dict(self.failures), sorted(witnessed), lapsed)

    def claim_due_topics(
        self, due: Due, now: int, delay_ms: int = FORGET_OTHERS_MS, explained: Explained | None = None
    ) -> Iterator[Notice | Job]:
        """Claim what is due. Call this about once a second. A problem is over when it has been gone for `delay_ms`."""
        self._delay_ms = delay_ms
        self._due = due
        self._explained = explained or {}
        for (channel, topic), slot in self._slots.items():
            if topic == PROBLEM:
                slot.witnessed = slot.told & {*slot.witnessed, *due.get(PROBLEM, ())}
                unseen = {name for name, at in due.get(PROBLEM, {}).items() if at == UNSEEN}
                slot.lapsed = slot.told & (slot.lapsed | unseen)
            if (current := self._current_subjects(channel, topic)) is not None:
                _forget_ended_subjects(slot, current, now, FORGET_MS.get(topic, FORGET_OTHERS_MS))
            if slot.holder is not None and now >= slot.until:
                slot.holder = None
            claim = Claim(channel, topic, slot.salt or f"{self._seed}.{now}")
            if slot.holder is not None or now < self._quiet_until or not self._subjects_to_send(slot, claim, now):
                slot.asked = None
            elif slot.asked is None:
                slot.asked = now
                yield claim
            elif now >= slot.asked + UNHEARD_MS:
                yield from self._on_claim(slot, self._me, claim, now)

    def _current_subjects(self, channel: str, topic: str) -> Mapping[str, int] | None:
        """Return the subjects of a topic with their times; None while they are unknown."""
        if topic != PROBLEM_OVER or PROBLEM not in self._due:
            return self._due.get(topic)
        problems = self._slots[channel, PROBLEM]
        return {each: at + self._delay_ms for each, at in problems.gone.items() if each in problems.witnessed}

    def _mark_as_sent(self, channel: str, topic: str, subjects: Collection[str]) -> None:
        """Record that subjects need no notification. The beginning and the end of a problem make each other due again."""
        self._slots[channel, topic].told.update(subjects)
        if topic == PROBLEM:
            self._slots[channel, PROBLEM].lapsed.difference_update(subjects)
            self._slots[channel, PROBLEM_OVER].told.difference_update(subjects)
        elif topic == PROBLEM_OVER:
            self._slots[channel, PROBLEM].told.difference_update(subjects)
            self._slots[channel, PROBLEM].witnessed.difference_update(subjects)
        elif topic in ANNOUNCES:
            self._mark_as_sent(channel, PROBLEM, [ANNOUNCES[topic]])

    def _subjects_to_send(self, slot: Slot, claim: Claim, now: int) -> tuple[str, ...]:
        """Return the subjects to send now. If one is due, all others go with it, so a mass failure is one message."""
        current = self._current_subjects(claim.channel, claim.topic) or {}
        untold = slot.unsent_subjects(current)
        if slot.is_backing_off(now) or all(at > now or self._is_explained(claim, name, now) for name, at in untold.items()):
            return ()
        return tuple(untold)

    def _is_explained(self, claim: Claim, subject: str, now: int) -> bool:
        """Return whether the mail about a cause covers this subject. A webhook gets consequences too, because a program may
        wait for their topic."""
        return claim.channel == MAIL and any(now < self._explained.get((claim.topic, each), now) for each in (subject, EVERY))

    def on_notice(self, node: int, notice: Notice, now: int) -> Iterator[Notice | Job]:
        """Handle a message of the group, including this node's own."""
        if isinstance(notice, Tested):
            self.failures.pop(notice.channel, None)
        elif (slot := self._slots.get((notice.channel, notice.topic))) is None:
            return
        elif isinstance(notice, Claim):
            yield from self._on_claim(slot, node, notice, now)
        elif isinstance(notice, Told):
            # A node that was cut off may know only the end of an earlier episode of a current problem.
            lasting = self._due.get(PROBLEM, {}) if notice.topic == PROBLEM_OVER else {}
            self._mark_as_sent(notice.channel, notice.topic, [each for each in notice.subjects if each not in lasting])
        elif node != self._me:  # `on_job_finished` has applied this node's result
            self._apply_result(slot, node, notice, now)

    def _on_claim(self, slot: Slot, node: int, claim: Claim, now: int) -> Iterator[Notice | Job]:
        if slot.holder is not None:
            return
        slot.holder = node
        slot.until = now + CLAIM_MS
        slot.salt = claim.salt
        slot.asked = None
        if node != self._me:
            return
        if subjects := self._subjects_to_send(slot, claim, now):
            salt = "" if claim.topic in (OVER, OPEN) else claim.salt  # the id of an incident does not recur
            digest = hashlib.sha256(repr((self._cluster, salt, sorted(subjects))).encode()).hexdigest()
            yield Job(claim.channel, claim.topic, subjects, f"{claim.topic}.{digest[:20]}")
        else:
            slot.holder = None
            yield Result(claim.channel, claim.topic)

    def on_job_finished(self, job: Job, outcome: Outcome, now: int) -> Result:
        """Handle the end of this node's attempt. Return the message for the group. It has subjects if no attempt follows."""
        slot = self._slots.get((job.channel, job.topic))
        final = outcome.delivered or slot is None or slot.failures >= len(RETRIES_MS)
        result = Result(job.channel, job.topic, job.subjects if final else (), outcome.why)
        if slot is not None:
            self._apply_result(slot, self._me, result, now)
            if job.topic == PROBLEM:  # it may have ended during the attempt
                slot.witnessed.update(result.subjects)
        return result

    def _apply_result(self, slot: Slot, node: int, result: Result, now: int) -> None:
        if node == self._me or slot.holder != self._me:
            slot.holder = None
        if result.why:
            self.failures[result.channel] = Failure(node, result.topic, result.why, bool(result.subjects))
        elif result.subjects:
            self.failures.pop(result.channel, None)
        if result.subjects:
            self._mark_as_sent(result.channel, result.topic, result.subjects)
            slot.sent.append(now)
            slot.reset_attempts()
        elif result.why:
            slot.own_failures += node == self._me
            slot.retry_at = now + RETRIES_MS[min(slot.failures, len(RETRIES_MS) - 1)] + slot.own_failures * TURN_MS
            slot.failures += 1

    def on_group_changed(self, members: Collection[int], joined: Collection[int], now: int) -> Iterator[Notice]:
        """Handle a change of the group. The claims of nodes that have left end, and nodes that have joined are informed."""
        speaks = self._me == min((node for node in members if node not in joined), default=None)
        self._quiet_until = now + SETTLE_MS if joined else self._quiet_until
        for (channel, topic), slot in self._slots.items():
            if slot.holder == self._me:
                if joined:
                    yield (Claim(channel, topic, slot.salt))
            elif slot.holder not in members:
                slot.holder = None
            current = slot.told if topic == PROBLEM_OVER else (slot.told - slot.lapsed) & self._due.get(topic, {}).keys()
            if joined and speaks and current:
                yield Told(channel, topic, tuple(sorted(current)))


def _forget_ended_subjects(slot: Slot, current: Mapping[str, int], now: int, after_ms: int) -> None:
    """Forget the subjects that are over, and the attempts if nothing is left to send."""
    slot.gone = {each: slot.gone.get(each, now) for each in slot.told - current.keys()}
    slot.told -= {each for each, since in slot.gone.items() if now >= since + after_ms} - slot.witnessed
    if slot.holder is None and not slot.unsent_subjects(current):
        slot.reset_attempts()
