"""Simulates the checks of the master's service and database (effects/service/checks)."""

from corolistener.core.protocol.events import DutyChecked
from corolistener.sim.world.nodes import Daemon

CHECK_MS, FIRST_MS = 1000, 10


class Checks:
    """Polls the duties that the core of one daemon wants checked, and reports each change."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._runs: dict[str, int] = {}

    def start_required_checks(self) -> None:
        """Begin the checks that the core requires since its last step."""
        before, self._runs = self._runs, self._daemon.pump.core.duties_to_check()
        for duty, run in sorted(self._runs.items() - before.items()):
            self._schedule_check(FIRST_MS, duty, run, None)

    def _schedule_check(self, ms: int, duty: str, run: int, told: DutyChecked | None) -> None:
        self._daemon.world.heap.after(ms, lambda: self._check_duty_and_repeat(duty, run, told))

    def _check_duty_and_repeat(self, duty: str, run: int, told: DutyChecked | None) -> None:
        daemon = self._daemon
        if not daemon.alive or self._runs.get(duty) != run:
            return
        event = (
            DutyChecked(duty, run, *daemon.machine.duty_check_result(duty, daemon.world.heap.now))
            if daemon.responsive
            else told
        )
        self._schedule_check(CHECK_MS, duty, run, event)
        if event is not None and event != told:
            daemon.take(event)
