"""The diagnosis of `corolistener status`, made inside the daemon for its notifications.

A thread asks the daemon through the control socket, so the limits on the loop's time for clients apply. The search for the
worst loss can take seconds. So a process makes it, `corolistener notify tolerance`, and only when the layout has changed.

A `status` process for each look would cost more processor time than the daemon itself.
"""

import asyncio
from typing import NamedTuple

import msgspec

from corolistener.answers.diagnosis import Answers, Diagnosed
from corolistener.answers.losses import Tolerance
from corolistener.answers.vms import Layout
from corolistener.client import ClientError, connect_to_read
from corolistener.daemon.node.node import Node
from corolistener.diagnosis.problems import fetch_answers, with_problems
from corolistener.errors import RequestRefused
from corolistener.history.outbox import ATTEMPT_MS
from corolistener.host.programs import Programs, describe_exit, own_command_line
from corolistener.host.threads import run_in_thread


class Search(NamedTuple):
    """A layout, and the losses that it survives."""

    layout: Layout
    tolerance: Tolerance


class OwnDiagnosis:
    """Looks at the problems of this daemon's cluster."""

    def __init__(self, node: Node, programs: Programs) -> None:
        self._node = node
        self._programs = programs
        self._search: Search | None = None
        self._failure = ""

    async def diagnose(self) -> Diagnosed | None:
        """Return the daemon's answers with their problems, or None if they are not to be had now."""
        try:
            answers, layout = await run_in_thread(self._query_daemon)
            if layout is not None:
                tolerance = await self._refresh_tolerance(layout)
                if tolerance is None:
                    return None  # a look without it would end the problems about room
                answers["tolerance"] = tolerance
            return await run_in_thread(lambda: with_problems(answers))
        except (OSError, ClientError, RequestRefused):
            return None
        except Exception as error:  # noqa: BLE001 - a fault in one rule would end all notifications
            self._node.log.say("bug", action="diagnosis", why=repr(error))
            return None

    def _query_daemon(self) -> tuple[Answers, Layout | None]:
        with connect_to_read(self._node.settings.paths.run) as daemon:
            return fetch_answers(daemon.request)

    async def _refresh_tolerance(self, layout: Layout) -> Tolerance | None:
        """Return the losses that the layout survives, or None without a result. Search again if the layout has changed. If the
        search fails, as after a bad update, the last result stands. The other problems are then still reported."""
        if self._search is None or self._search.layout != layout:
            why = await self._run_tolerance_search(layout)
            if why and why != self._failure:
                self._node.log.say("effect-failed", action="notify tolerance", why=why)
            self._failure = why
        return None if self._search is None else self._search.tolerance

    async def _run_tolerance_search(self, layout: Layout) -> str:
        """Return why the search has failed, or ''."""
        words = [*own_command_line(self._node.settings.path), "notify", "tolerance"]
        try:
            async with asyncio.timeout(ATTEMPT_MS / 1000):
                program, answer = await self._programs.run_with_output(words, msgspec.json.encode(layout))
            self._search = Search(layout, msgspec.json.decode(answer))
        except TimeoutError:
            return f"it has not ended within {ATTEMPT_MS // 1000} s"
        except OSError as error:
            return f"it cannot be started: {error.strerror}"
        except msgspec.DecodeError:
            return f"it has ended with {describe_exit(program.code)}"
        return ""
