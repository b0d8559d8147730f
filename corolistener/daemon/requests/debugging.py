"""Answers the `debug` request, which sets log levels at run time. The levels do not affect the event store."""

import asyncio
import logging
from functools import partial

from corolistener.answers.changes import LogLevel
from corolistener.core.protocol.actions import BeatDisk, FeedWatchdog, Multicast
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Heartbeat
from corolistener.corosync import cmap
from corolistener.corosync.errors import CsError
from corolistener.daemon.control.sessions import Frame, Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.errors import RequestRefused
from corolistener.host.threads import run_in_thread
from corolistener.logs.levels import LEVELS, ROOMS
from corolistener.wire import values
from corolistener.wire.control.fields import require_choice

OF_CORE = frozenset(("step", *(code.value for code in NoteCode)))
TRACE_S = 0.2
SHOWN_MOST = 1000
"""Maximum length of an event in a debug log line, in characters. The same limit applies to the event's actions."""


class Debugging:
    """Filters the log by the level of each component (ROOMS), and writes the debug lines."""

    def __init__(self, node: Node, sessions: Sessions) -> None:
        self._node = node
        self._levels = dict.fromkeys(ROOMS, logging.INFO)
        self._tracing: asyncio.Task[None] | None = None
        node.log.shows = lambda code, severity: severity >= self._levels["core" if code in OF_CORE else "daemon"]
        sessions.register_verbs(self)
        sessions.on_publish.append(self._log_published_event)

    @verb("debug")
    async def _handle_debug(self, request: Request, room: str, level: str) -> LogLevel:
        """Set the log level of `room` (core, daemon or corosync) to `level` (debug, info, warning or error)."""
        require_choice("room", room, ROOMS)
        require_choice("level", level, LEVELS)
        if room == "corosync":
            await run_in_thread(partial(_set_corosync_log_level, level))
        self._levels[room] = LEVELS[level]
        if self._tracing is None or self._tracing.done():
            self._tracing = asyncio.create_task(self._log_core_steps())
        return {"room": room, "level": level}

    def _log_published_event(self, event: Frame) -> None:
        if self._levels["daemon"] == logging.DEBUG:
            self._node.log.say("event-published", event=event)

    async def _log_core_steps(self) -> None:
        """Log each step of the core that did more than send a heartbeat or feed the watchdog.

        The steps are read later from the core's in-memory journal, so logging never delays a step.
        """
        pump = self._node.pump
        seen = pump.steps
        while self._levels["core"] == logging.DEBUG:
            await asyncio.sleep(TRACE_S)
            kept = [entry for each in (pump.journal.older, pump.journal.newer) if each is not None for entry in each.entries]
            fresh = kept[max(0, len(kept) - (pump.steps - seen)) :]
            seen = pump.steps
            for entry in fresh:
                if not all(map(_is_routine_action, entry.actions)):
                    event, actions = (values.dump_line(each, False)[:SHOWN_MOST] for each in (entry.event, entry.actions))
                    self._node.log.say("step", at_ms=entry.now, event=event, actions=actions)
                    await asyncio.sleep(0)


def _is_routine_action(action: object) -> bool:
    return isinstance(action, FeedWatchdog | BeatDisk) or (
        isinstance(action, Multicast) and isinstance(action.message, Heartbeat)
    )


def _set_corosync_log_level(level: str) -> None:
    keys = {"debug": "on" if level == "debug" else "off", "syslog_priority": level, "logfile_priority": level}
    try:
        with cmap.Cmap() as running:
            for key, value in keys.items():
                running.set(f"logging.{key}", value, cmap.Type.STRING)
    except CsError as error:
        raise RequestRefused("no-corosync", f"{error}; see `systemctl status corosync`") from None
