"""Decides when a node checks itself, and which findings it reports. Pure."""

from corolistener.core.model.findings import AGENT, Findings
from corolistener.wire.control.self_check import CheckReport

FIRST_MS = 30_000
"""The pause after the daemon's start, and after a new finding. It then doubles, up to the setting."""
CONFIRM_MS = 10_000
DAY_MS = 86_400_000


class Rounds:
    """`findings` is None until the first result is certain. A round's new finding counts when the next round has it too."""

    def __init__(self, now: int, stored: Findings | None = None) -> None:
        self.findings = stored
        self._suspected: set[tuple[str, str]] = set()
        self._ended_at = now
        self._pause_ms = FIRST_MS
        self._agents_at: int | None = None

    def is_due(self, every_ms: int, now: int) -> bool:
        return now >= self._ended_at + (CONFIRM_MS if self._suspected else min(self._pause_ms, every_ms))

    def must_ask_agents(self, every_ms: int, now: int) -> bool:
        """Return whether this round must ask the fence agents."""
        suspects = any(code == AGENT for code, _ in self._suspected)
        return suspects or self._agents_at is None or now >= self._agents_at + every_ms

    def on_manual_check(self, report: CheckReport, now: int) -> None:
        """Take what an operator has just seen. It counts at once, so that no view contradicts it."""
        self._suspected = set()
        self._agents_at = None
        self._store_findings(report.findings, self._unexamined_findings(report, agents=True), now)

    def on_round_result(self, report: CheckReport, agents: bool, began: int, now: int) -> None:
        """Take the result of a round, unless an operator's is newer."""
        if began < self._ended_at:
            return
        if agents:
            self._agents_at = began
        seen_before = self._suspected | {each.key for each in self.findings or ()}
        self._suspected = {each.key for each in report.findings} - seen_before
        if self.findings is None and self._suspected and not seen_before:
            self._ended_at = now
            return
        confirmed = tuple(each for each in report.findings if each.key in seen_before)
        self._store_findings(confirmed, self._unexamined_findings(report, agents), now)

    def _unexamined_findings(self, report: CheckReport, agents: bool) -> Findings:
        return tuple(each for each in self.findings or () if not report.complete or (each.code == AGENT and not agents))

    def _store_findings(self, found: Findings, kept: Findings, now: int) -> None:
        before = {each.key for each in self.findings or ()}
        current = {each.key: each for each in (*kept, *found)}
        self.findings = tuple(current[key] for key in sorted(current))
        self._ended_at = now
        self._pause_ms = FIRST_MS if current.keys() - before else min(2 * self._pause_ms, DAY_MS)
