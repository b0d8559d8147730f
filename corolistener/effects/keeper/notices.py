"""Says in the journal what becomes of the VMs while no daemon does."""

from enum import Enum, auto

from corolistener.core.model.hold.records import HoldReport, Permit
from corolistener.effects.fencing.holder_program import may_have_listener
from corolistener.effects.keeper import files, hold_files
from corolistener.effects.keeper.output import log_line

SETTLE_MS = 1000
"""A working daemon withdraws its permit within this time after its lease and hold have ended."""


class State(Enum):
    ATTENDED = auto()
    HELD = auto()
    ENDED = auto()


class Notices:
    """Writes one line for each change."""

    def __init__(self, run: str) -> None:
        self._run = run
        self._state = State.ATTENDED

    def log_state_change(self, permit: Permit | None, report: HoldReport, now: int) -> None:
        state = self._hold_state(permit, report, now)
        if state is self._state:
            return
        self._state = state
        if permit is None or state is State.ATTENDED:
            log_line("a daemon is in charge of the VMs again")
        elif state is State.HELD and self._has_daemon():
            log_line(
                "the VMs on this host are held without a lease: `corolistener status` names the failed daemon, do not reboot"
            )
        elif state is State.HELD:
            log_line("the daemon has no lease, and the VMs on this host are held: repair the daemon, do not reboot")
        else:
            log_line(f"the hold has ended, and no daemon works: {self._describe_coming_reset(permit, now)}")

    def _has_daemon(self) -> bool:
        """A daemon that runs may hang, or may lack its lease because the daemon of another host has failed."""
        try:
            return may_have_listener(f"{self._run}/admin")
        except OSError:
            return False

    def _hold_state(self, permit: Permit | None, report: HoldReport, now: int) -> State:
        if permit is None or not permit.granted or now < permit.leased_until:
            return State.ATTENDED
        leased_until = permit.leased_until or report.leased_until
        if now >= max(report.until, leased_until) + SETTLE_MS:
            return State.ENDED
        if report.until - report.lease_ms > leased_until:
            return State.HELD
        return self._state

    def _describe_coming_reset(self, permit: Permit, now: int) -> str:
        if not permit.watchdog_ms:
            return "no watchdog is armed"
        fed_at = max(files.read_number(self._run, hold_files.FED) or 0, permit.leased_until - permit.lease_ms)
        left_s = max(0, fed_at + permit.watchdog_ms - now) // 1000
        return f"the watchdog resets this host in about {left_s} s"
