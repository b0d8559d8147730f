"""Runs the programs in notify.d for each event, one at a time (docs/reference/client.md). The programs never delay the core.

A new file needs no reload. Backup files are skipped, and files that other users can change are refused. A program cannot vote
on a shutdown, or delay it.
"""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

from corolistener.daemon.control.sessions import Frame
from corolistener.host import trust
from corolistener.host.programs import Programs, describe_exit, explain_start_error
from corolistener.host.threads import run_in_thread

DEADLINE_S = 30.0
REST_S = 0.02
"""Pause in seconds between events and between programs. This rate limit is needed because starting a program uses event loop
time, and any client can trigger events."""
QUEUED = 1024
"""Maximum number of queued events. Events about ports may fill only half of the queue."""
CMAN = ("STATECHANGE", "CONFIG_UPDATE", "TRY_SHUTDOWN")
"""The events that cman's notification daemon, cmannotifyd, also supported."""
IGNORED = (".*", "*~", "*,", "*.dpkg-*", "*.ucf-*", "*.rpmnew", "*.rpmorig", "*.rpmsave", "*.swp", "*.bak")
"""Files that editors and package managers leave behind."""


class Notify:
    """Runs the programs in `directory`, which need not exist. `say` writes to the log."""

    def __init__(self, directory: Path, say: Callable[..., None], deadline_s: float = DEADLINE_S) -> None:
        self._directory = directory
        self._say = say
        self._deadline_s = deadline_s
        self._events: asyncio.Queue[Frame] = asyncio.Queue()
        self._dropped = 0
        self._programs = Programs()

    def queue_event(self, event: Frame) -> None:
        """Queue an event."""
        if self._events.qsize() < (QUEUED // 2 if "port" in event else QUEUED):
            self._events.put_nowait(event)
        else:
            self._dropped += 1

    async def run(self) -> None:
        """Handle events until cancelled."""
        try:
            while True:
                event = await self._events.get()
                await asyncio.sleep(REST_S)
                found = await run_in_thread(self._list_programs)
                for path, objection in found:
                    await self._run_program_and_log(path, objection, event)
                    await asyncio.sleep(REST_S)
                dropped, self._dropped = self._dropped, 0
                if dropped and found:
                    self._say("notify-dropped", events=dropped)
        finally:
            self._programs.close()

    def _list_programs(self) -> list[tuple[Path, str | None]]:
        """Return (program, problem) pairs, sorted as in the C locale. A program with a problem must not be run. Blocks."""
        try:
            paths = [path for path in sorted(self._directory.iterdir(), key=bytes) if not any(map(path.match, IGNORED))]
            return [(path, _why_untrusted(path)) for path in paths if path.is_file() and os.access(path, os.X_OK)]
        except FileNotFoundError:
            return []
        except OSError as error:
            return [(self._directory, error.strerror or str(error))]

    async def _run_program_and_log(self, path: Path, why: str | None, event: Frame) -> None:
        if not why:
            try:
                async with asyncio.timeout(self._deadline_s):
                    program = await self._programs.run([str(path)], event_environment(event), b"")
                why = f"{describe_exit(program.code)} {program.last_stderr_line()}".strip() if program.code else ""
            except TimeoutError:
                why = f"ended after {self._deadline_s:g} s"
            except OSError as error:
                why = explain_start_error(error, "notify.d")
        if why:
            self._say("notify-failed", program=path, event=event["event"], why=why)
        else:
            self._say("notify-ran", program=path, event=event["event"], exit=0)


def _why_untrusted(path: Path) -> str | None:
    return next((error.why for error in trust.untrusted_program_errors([str(path)])), None)


def event_environment(event: Frame) -> dict[str, str]:
    """Return the environment variables that describe an event to a program in notify.d."""
    found = {f"COROLISTENER_{name.upper()}": _format_variable(value) for name, value in event.items()}
    if event["event"] in CMAN:
        found["CMAN_NOTIFICATION"] = f"CMAN_REASON_{event['event']}"
    if "quorate" in event:
        found["CMAN_NOTIFICATION_QUORUM"] = _format_variable(event["quorate"])
    return found


def _format_variable(value: object) -> str:
    if isinstance(value, list):
        return " ".join(map(str, value))
    return "" if value is None else str(int(value) if isinstance(value, bool) else value)
