"""What `status` can say without a daemon, from the keeper's files. A bad update may have broken any other module."""

from collections.abc import Iterator

from corolistener.cli.common import run_directory
from corolistener.effects.keeper import files, hold_files, resets
from corolistener.text import hold_text

STATE = "/var/lib/corolistener"
"""Copied from settings/schema."""


def status_lines(config: str | None) -> Iterator[str]:
    """Yield what happens to this host, and whether it was reset. Only root can read the files."""
    run, state = _run_and_state_directories(config)
    yield from _hold_lines(run)
    if reset := resets.read_earlier_boot_note(state) or hold_files.read_last_reset(run):
        yield f"last reset: {hold_text.describe_reset(reset.at, reset.why)}"


def _run_and_state_directories(config: str | None) -> tuple[str, str]:
    try:
        from corolistener.settings import last_good

        paths = last_good.load(config)[0].paths
    except Exception:  # noqa: BLE001 - whatever keeps the daemon from starting
        return run_directory.read_from_settings(config), STATE
    return paths.run, paths.state


def _hold_lines(run: str) -> Iterator[str]:
    permit = hold_files.read_permit(run)
    report = hold_files.read_report(run)
    now = files.now_ms()
    if permit is not None and permit.granted and now < report.until:
        yield "the VMs on this host are held: they run on while the daemon does not work"
        if permit.most_ms is not None:
            yield f"the hold ends in {_format_seconds_left(report.leased_until + permit.most_ms - now)} ([fencing] hold_s)"
        yield f"{hold_text.REPAIR}: {hold_text.DANGER}"
    elif (feeding := hold_files.read_feeding(run)) is not None:
        yield f"the VMs on this host are not held: {_describe_watchdog(run, feeding)}"
    elif permit is not None and permit.granted:
        yield "the VMs on this host are not held: other nodes may fence it"


def _describe_watchdog(run: str, feeding: hold_files.Feeding) -> str:
    if not feeding.timeout_ms:
        return "no watchdog is armed"
    left_ms = feeding.timeout_ms - resets.ms_since_last_feed(run, feeding)
    if left_ms < -resets.LATE_MS:
        return "the watchdog should have reset this host by now, and other nodes may run its VMs"
    return f"the watchdog resets this host in {_format_seconds_left(left_ms)} at the latest, unless a daemon feeds it"


def _format_seconds_left(ms: int) -> str:
    return f"{max(0, ms) // 1000 + 1} s"
