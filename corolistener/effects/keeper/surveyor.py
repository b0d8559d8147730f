"""Finds this node's drift, and stores the drifts of all nodes. Each has its own thread, because the system disk may hang."""

import _thread
import time
from dataclasses import dataclass, replace

from corolistener.core.model.hold.drift import Drift
from corolistener.core.model.hold.records import Drifts
from corolistener.effects.keeper import files, hold_files
from corolistener.effects.keeper.output import Changes
from corolistener.host.hypervisor.baseline import Comparison

REST_S = 0.1
REST_FACTOR = 10
"""The thread rests this much longer than it has computed, because it shares the keeper's priority and interpreter lock."""
LATE_MS = 5000


@dataclass(slots=True)
class Survey:
    """One series of comparisons. `at`: the time of `found`, or of the series' begin."""

    before: Drift
    at: int
    comparison: Comparison
    found: Drift | None = None


class Surveyor:
    """No method but `run` and `store_forever` blocks."""

    def __init__(self, run: str) -> None:
        self._run = run
        self._survey: Survey | None = None
        self._drifts: Drifts | None = None
        self._stored: Drifts | None = None
        self._idle = _thread.allocate_lock()
        self._idle.acquire()
        self._unchanged = _thread.allocate_lock()
        self._unchanged.acquire()
        self._problem = Changes()

    def request_survey_and_store(self, before: Drift | None, drifts: Drifts) -> None:
        """Have `drifts` stored, and ask for a comparison unless `before` is None (`Hold.drift_to_survey`)."""
        self._drifts = drifts
        if before is None:
            self._survey = None
        elif self._survey is None:
            self._survey = Survey(before, files.now_ms(), Comparison(self._run))
        else:
            self._survey.before = before
        if before is not None and self._idle.locked():
            self._idle.release()
        if drifts != self._stored and self._unchanged.locked():
            self._unchanged.release()

    def latest_drift(self) -> Drift | None:
        """Return the newest result; None if there is none yet."""
        survey = self._survey
        if survey is None:
            return None
        if files.now_ms() > survey.at + LATE_MS:
            return replace(survey.before, unknown=True)
        return survey.found

    def compare_forever(self) -> None:
        """Compare on request, for ever."""
        while self._idle.acquire():
            began = time.thread_time()
            if (survey := self._survey) is not None:
                survey.found = survey.comparison.measure_drift(survey.before)
                survey.at = files.now_ms()
            time.sleep(max(REST_S, REST_FACTOR * (time.thread_time() - began)))

    def store_forever(self) -> None:
        """Store on request, for ever. A slow fsync must not make a comparison late."""
        while self._unchanged.acquire():
            self._store_changed_drifts()
            time.sleep(REST_S)

    def _store_changed_drifts(self) -> None:
        drifts = self._drifts
        if drifts is None or drifts == self._stored:
            return
        try:
            hold_files.store_drifts(self._run, drifts)
            self._stored = drifts
            self._problem.clear()
        except OSError as error:
            self._problem.log_if_new(f"cannot store which VMs have changed on held nodes: {error.strerror or error}")
