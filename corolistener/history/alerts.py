"""Decides what an operator must be told, and from when on. Pure. history/outbox decides who
sends.

Only a node that has seen a problem reports its end, because some problems show on one node alone. Replication is not reported
during `service pause`. A problem that ends before its delivery is not sent.
"""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from corolistener.history.memory import Findings
from corolistener.ids import Instant
from corolistener.wire.notices import NO_QUORUM, OPEN, OVER, REPLICATION, VMS_WAIT

if TYPE_CHECKING:  # `check` reads the outbox without importing the whole core
    from corolistener.core.questions import Questions

Due = dict[str, dict[str, int]]
"""For each topic, its current subjects, each with the time from which it is due. A topic is missing while it is unknown."""
Explained = dict[tuple[str, str], int]
"""For a topic and a subject, until when it needs no mail of its own, because the mail about its cause explains it."""
EVERY = ""
"""Stands for all subjects of a topic in `Explained`."""
NEVER = 2**62
"""The time of a subject that is current, and must not be sent yet."""
UNSEEN = NEVER + 1
"""The time of a problem that has been out of sight for the delay. Its end must not be sent yet, and its return is news."""
STORED_MS = 2000
"""The time that the nodes get to store the end of an incident, because its text is read from their stores."""
ENDED_MOST = 50
ENDED_MS = 24 * 3_600_000
"""The number of ended incidents that can wait for their notification, and the time after which they are dropped."""
STARTING = 10
"""After its start, a daemon waits for the other nodes for this many delays, because machines do not boot at the same time."""


class Alerts:
    """The subjects of notifications, as one node sees them. `ended`: the incidents that an earlier process has left."""

    def __init__(self, core: "Questions", findings: Findings, now: int, ended: Sequence[str] = ()) -> None:
        self._core = core
        self._findings = findings
        self._started = now
        self._all_seen = self._leased = False
        self._since: Due = {}
        self.ended = dict.fromkeys(ended, now)
        """The incidents that are over, each with the time of its end."""

    def update_due_subjects(self, now: int, delay_ms: int) -> Due:
        """Return what is due. A problem is due when it has lasted for `delay_ms`. Nothing is due while this node leaves."""
        self._collect_ended_incidents(now)
        if self._core.leaving:
            return {}
        situation = self._core.incident_facts(Instant(now))
        leased = situation.leased
        self._leased |= leased
        self._all_seen |= leased and {node.id for node in self._core.config_file_states().nodes} <= set(situation.members)
        patient = 0 if self._all_seen else self._started + STARTING * delay_ms
        # The first lease ends the wait for a quorum. Before it, the other nodes cannot say what they have sent.
        first = 0 if self._leased else patient
        due = {OVER: {name: max(first, at + STORED_MS) for name, at in self.ended.items()}}
        problems: dict[str, tuple[Iterable[str], int]] = {NO_QUORUM: (() if leased else (NO_QUORUM,), first)}
        if leased:
            problems |= {
                OPEN: (self._findings.open_incident_ids(), 0),
                VMS_WAIT: (self._findings.stuck, patient),
                REPLICATION: (map(str, self._core.unhealthy_database_nodes()), patient),
            }
        for topic, (subjects, earliest) in problems.items():
            known = self._since.get(topic, {})
            since = self._since[topic] = {each: known.get(each, now) for each in subjects}
            due[topic] = {each: max(earliest, at + delay_ms) for each, at in since.items()}
        return due

    def _collect_ended_incidents(self, now: int) -> None:
        while self._findings.ended:
            self.ended.setdefault(self._findings.ended.popleft(), now)
        self.ended = {name: at for name, at in list(self.ended.items())[-ENDED_MOST:] if now < at + ENDED_MS}
