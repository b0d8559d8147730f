"""Decides which problems have lasted long enough for a notification. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from corolistener.answers.diagnosis import Diagnosed, Problem
from corolistener.diagnosis import masking, mirrors, self_checks, vms
from corolistener.diagnosis.causes import AMBIGUOUS, Circumstance, codes_explained_by, group_by_cause, stands_out
from corolistener.diagnosis.rule import NOTE
from corolistener.history.alerts import EVERY, NEVER, STARTING, UNSEEN, Due, Explained
from corolistener.history.memory import Findings
from corolistener.text import hold_text
from corolistener.wire.notices import ANNOUNCES, PROBLEM, VMS_WAIT

IN_VMS_WAIT = {"vms-down", "vms-held-up"}
"""The problems of the VMs that the topic `vms-wait` lists."""
LOOK_MOST_MS = 20_000
FOLLOWS_WITHIN = 2
"""A problem that begins more than this many delays after its cause is news: it may be a coincidence."""


class Key(NamedTuple):
    """Identifies a problem on all nodes. One about no node is known by its code, because its subject may count VMs."""

    code: str
    node: int = 0
    subject: str = ""

    def __str__(self) -> str:
        return f"{self.code} {self.node} {self.subject}" if self.node else self.code

    @staticmethod
    def from_problem(problem: Problem) -> "Key":
        return Key(problem["code"], problem["node"], problem["subject"]) if problem["node"] else Key(problem["code"])

    @staticmethod
    def parse(text: str) -> "Key":
        code, _, rest = text.partition(" ")
        node, _, subject = rest.partition(" ")
        return Key(code, int(node), subject) if node.isdecimal() else Key(code)


@dataclass(slots=True)
class Watched:
    """A problem that this node has seen `since` then. It is `due` once a look at `due_at` or later has shown it.

    - `absent`: the nodes that were absent whenever it was shown.
    - `vms`: the VMs that last had it; None if they are unknown.
    - `unseen_since`: the first of the looks that have not shown it.
    """

    since: int
    due_at: int
    due: bool = False
    absent: frozenset[int] = frozenset()
    vms: frozenset[str] | None = None
    unseen_since: int | None = None


def poll_interval_ms(delay_ms: int) -> int:
    """Return the time between two looks at the diagnosis."""
    return min(LOOK_MOST_MS, max(1000, delay_ms // 3))


class Lasting:
    """The problems as one node sees them. `sent`: those whose end an earlier process has left to report."""

    def __init__(self, incidents: Findings, now: int, sent: Iterable[str] = ()) -> None:
        self._incidents = incidents
        self._watched = {Key.parse(each): Watched(now, now, due=True) for each in sent}
        self._reported = dict(self._watched)
        """The problems that have been due, and are not known to be over."""
        self._began: dict[Key, int] = {}
        self._started = now
        self._all_seen = False
        self.due: Due = {}
        """Empty while the problems are unknown. The topic `no-quorum` then has them."""
        self.explained: Explained = {}
        self.problems: list[Problem] = []
        self.looked_at = now

    def on_diagnosis(self, status: Diagnosed, now: int, delay_ms: int) -> None:
        """Renew `due` and `explained`."""
        self.problems = status["problems"]
        self.looked_at = now
        self._all_seen |= _absent_nodes(status) <= set(hold_text.held_nodes(status))
        if not self._can_judge_problems(status, now, delay_ms):
            self._watched = {key: each for key, each in self._watched.items() if each.due}
            self.due = {}
            return
        current = self._track_current_problems(status, now, delay_ms)
        _mark_due_together(list(current.values()), now, delay_ms)
        hidden = {key: each for key, each in self._watched.items() if each.due and _is_hidden(key, status)}
        self._watched = hidden | current
        sendable = {key for key, each in current.items() if each.due and key.code not in ANNOUNCES.values()}
        self.due = {PROBLEM: {str(key): now if key in sendable else NEVER for key in self._watched}}
        self._withhold_ends(status, now, delay_ms)
        self._defer_consequences(status, now, delay_ms)

    def _withhold_ends(self, status: Diagnosed, now: int, delay_ms: int) -> None:
        """Keep the reported problems in `due` that are only out of sight."""
        self._reported |= {key: each for key, each in self._watched.items() if each.due}
        shown = {Key.from_problem(each) for each in status["problems"] if each["level"] != NOTE}
        for key, each in list(self._reported.items()):
            if key in self._watched:
                each.unseen_since = None
            elif key in shown or _is_hidden(key, status) or _may_last(key, each, status):
                if each.unseen_since is None:
                    each.unseen_since = now
                self.due[PROBLEM][str(key)] = UNSEEN if now >= each.unseen_since + delay_ms else NEVER
            else:
                del self._reported[key]

    def _defer_consequences(self, status: Diagnosed, now: int, delay_ms: int) -> None:
        """Put off the mail about each consequence of a reported cause. One that outlasts its cause by the delay is mailed."""
        covered = self._codes_covered_by_incidents(status)
        self._began = {key: self._began.get(key, now) for key in map(Key.from_problem, status["problems"])}
        explained = set[tuple[str, str]]()
        news = set[tuple[str, str]]()
        for group in group_by_cause(status["problems"]):
            is_incident = group.cause["code"] in covered
            watched = self._watched.get(Key.from_problem(group.cause))
            is_sent = watched is not None and watched.due
            latest = self._began[Key.from_problem(group.cause)] + FOLLOWS_WITHIN * delay_ms
            news |= _topics_and_subjects(group.cause)
            for each in group.consequences:
                if stands_out(each, group.cause) or self._began[Key.from_problem(each)] > latest:
                    news |= _topics_and_subjects(each)
                elif is_incident or (is_sent and each["code"] not in IN_VMS_WAIT):  # a VM may stop days after `disarm`
                    explained |= _topics_and_subjects(each)
                else:
                    news |= _topics_and_subjects(each)
        self.explained = {each: until for each, until in self.explained.items() if until > now}
        self.explained |= dict.fromkeys(explained - news, now + poll_interval_ms(delay_ms) + delay_ms)

    def _can_judge_problems(self, status: Diagnosed, now: int, delay_ms: int) -> bool:
        if not self._all_seen and now < self._started + STARTING * delay_ms:
            return False
        return status["mode"] == "running" and status["quorate"] and status["lease"]["valid"]

    def _track_current_problems(self, status: Diagnosed, now: int, delay_ms: int) -> dict[Key, Watched]:
        covered = self._codes_covered_by_incidents(status)
        planned = _codes_of_planned_work(status)
        current = {}
        for problem in (each for each in status["problems"] if each["level"] != NOTE):
            key = Key.from_problem(problem)
            independent = key.code in AMBIGUOUS and problem.get("cause") is None
            watched = self._watched.get(key) or Watched(now, now + delay_ms, absent=frozenset(_absent_nodes(status)))
            watched.absent &= _absent_nodes(status)
            watched.vms = vms.names_with_problem(status, key.code)
            if key.code in planned:
                watched.due_at = min(now + delay_ms, watched.since + STARTING * delay_ms)
            if watched.due or independent or key.code not in covered:
                current[key] = watched
        return current

    def _codes_covered_by_incidents(self, status: Diagnosed) -> set[str]:
        """Return the codes that the messages about an incident have, or will have."""
        incidents = self._incidents
        covered = set[str]()
        if incidents.lost & _absent_nodes(status):
            covered |= codes_explained_by(Circumstance.ABSENCE)
        if incidents.has_outage:
            covered |= codes_explained_by(Circumstance.OUTAGE)
        if incidents.has_failed_links:
            covered |= codes_explained_by(Circumstance.FAILED_LINKS)
        if incidents.has_failed_links and status["health"]["storages"]:
            covered |= codes_explained_by(Circumstance.FAILED_STORAGE)
        if all(each["state"] == "ok" for each in status["health"]["duties"]):
            covered.add("duty-doubtful")  # it only counts the failures, each of which was an incident
        return covered


def _topics_and_subjects(problem: Problem) -> set[tuple[str, str]]:
    """Return the topics and subjects under which a problem is sent."""
    found = {(PROBLEM, str(Key.from_problem(problem)))}
    if problem["code"] in IN_VMS_WAIT:
        found.add((VMS_WAIT, EVERY))
    return found


def _mark_due_together(watched: list[Watched], now: int, delay_ms: int) -> None:
    """If a problem is due, so are those that have lasted half as long. One cause then makes one message."""
    if any(not each.due and now >= each.due_at for each in watched):
        for each in watched:
            each.due |= now + delay_ms // 2 >= each.due_at


def _absent_nodes(status: Diagnosed) -> set[int]:
    return {each["id"] for each in status["nodes"] if not each["member"]}


def _codes_of_planned_work(status: Diagnosed) -> set[str]:
    """Return the codes that planned work may explain now."""
    maintenance = "vms" in status and any(each["maintenance"] for each in status["vms"]["nodes"])
    if maintenance or _absent_nodes(status):
        return codes_explained_by(Circumstance.UPGRADE, Circumstance.ABSENCE)
    return codes_explained_by(Circumstance.UPGRADE)


def _may_last(key: Key, watched: Watched, status: Diagnosed) -> bool:
    """Return whether this problem may have left the diagnosis only because things got worse."""
    if masking.is_replaced(key.code, key.node, status):
        return True
    if key.code in masking.OF_VMS and masking.may_be_down(watched.vms, status):
        return True
    return key.code in masking.OF_MEMBERS and bool(_absent_nodes(status) - watched.absent)


def _is_hidden(key: Key, status: Diagnosed) -> bool:
    """Return whether the diagnosis cannot show this problem now. Its return is then no news."""
    unchecked = {each["id"] for each in status["nodes"]}.difference(status["health"]["checked"])
    if key.code in self_checks.KINDS:
        return key.node in unchecked
    if (key.code.startswith("mirror-") or key.code in masking.FORECASTS) and mirrors.are_reports_awaited(status):
        return True
    if key.code in codes_explained_by(Circumstance.ABSENCE) and not key.node:
        return bool(status["panic"]) or sum(each["member"] for each in status["nodes"]) < min(2, len(status["nodes"]))
    return key.node in _absent_nodes(status)
