"""Answers requests about the past, for clients that may read neither the event store nor the cluster's key."""

import asyncio
import concurrent.futures
import json
import re
import time
from collections.abc import Callable
from functools import partial

from corolistener.answers.history import Decision, Event, Events, Incidents, Report, Revision
from corolistener.core.status import vm_changes
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.effects.store.sharing import Newest, run_query
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.history import queries
from corolistener.history.incidents import ID, event_key
from corolistener.host.programs import Programs, own_command_line
from corolistener.host.threads import await_shielded, start_thread
from corolistener.ids import VmName
from corolistener.wire.control.fields import require
from corolistener.wire.control.frames import CLIENT, MOST

ENTRIES_MOST = 400
"""The number of log entries in the timeline of an incident."""
READ_S = 3.0
RUN_S = 20.0
PAUSE_S = 0.2


class Past:
    """Reads the event stores. At most one thread and two processes do so at a time, however many clients ask."""

    def __init__(self, node: Node, sessions: Sessions, unprotected_turn: Callable[[], int]) -> None:
        self._unprotected_turn = unprotected_turn
        self._seen_turn = 0
        self._node = node
        self._programs = Programs()
        self._reading = asyncio.Lock()
        self._running = asyncio.Lock()
        self._merging = asyncio.Lock()
        """A list of events does not wait for an incident's report."""
        self._free_at: dict[asyncio.Lock, float] = {}
        """The end of the pause between two processes."""
        self._thread: concurrent.futures.Future[list[Event] | None] | None = None
        self._program = own_command_line(node.settings.path)
        self._basis: vm_changes.Sources | None = None
        self._newest = self._known_since = int(node.started_ms)
        self._changed: dict[VmName, int] = {}
        """The VMs that have changed after the revision `_known_since`, each with the revision of its last change."""
        sessions.register_verbs(self)

    @verb("revision", CLIENT)
    async def _handle_revision(self, request: Request, since: int | None = None) -> Revision:
        """Report a number that changes when the ledger, the members or their reports about VMs have changed. It costs much
        less than `vms`. Optional: `since`, an earlier revision of this session."""
        before, self._basis = self._basis, self._node.core.vm_change_key(self._basis)
        turn_before, self._seen_turn = self._seen_turn, self._unprotected_turn()
        if before != self._basis or turn_before != self._seen_turn:
            self._newest += 1
            names = vm_changes.changed_vm_names(before, self._basis) if before is not None else None
            self._changed |= dict.fromkeys(names or (), self._newest)
            if names is None or len(self._changed) > vm_changes.MOST:
                self._changed = {}
                self._known_since = self._newest
        if since is None or not self._known_since <= since <= self._newest:
            return {"revision": self._newest}
        return {"revision": self._newest, "changed": sorted(name for name, at in self._changed.items() if at > since)}

    @verb("events", CLIENT, cached=True)
    async def _handle_events(self, request: Request, local: bool = False) -> Events:
        """List the newest events of all nodes: at most `most` (100), about `vm`, about `node`, or with one of `codes`.
        With `plain`: true, each fact comes once, without the internals. With `local`: true, only this node's store is read,
        which costs far less. Fields are cut at 500 characters."""
        place = self._node.settings.event_store_location()
        if place is None:
            raise RequestRefused("no-store", 'the store is switched off: [store] url = "off"; change that setting')
        question = queries.parse_request(request.args)
        if not local or question.plain:
            words = ["events", "--for-daemon", *(["--local"] if local else [])]
            merged: Events = json.loads(await self._run_own_command(*words, stdin=json.dumps(request.args).encode()))
            return merged
        read = partial(_read_newest_events, [each for each in place if each], question)
        try:
            async with asyncio.timeout(READ_S), self._reading:
                if self._thread is not None:  # the thread of a request that has timed out may still hang
                    await asyncio.wait([asyncio.wrap_future(self._thread)])
                self._thread = start_thread(read)
                events = await await_shielded(asyncio.wrap_future(self._thread))
        except TimeoutError:
            raise RequestRefused("timeout", f"the store did not answer within {READ_S:g} s; try again") from None
        if events is None:
            raise RequestRefused("no-store", queries.UNREADABLE)
        return {"events": events, "missing": []}

    @verb("incidents", CLIENT, cached=True)
    async def _handle_incidents(self, request: Request) -> Incidents:
        """List the incidents, as `corolistener incident list` does. This can take 20 s, because all nodes are asked."""
        found: Incidents = json.loads(await self._run_own_command("incident", "list", "--json"))
        return found

    @verb("incident", CLIENT, cached=True)
    async def _handle_incident(self, request: Request, id: str) -> Report:
        """Report the incident `id`, as `corolistener incident show --entries 400` does. This can take 20 s."""
        require(re.fullmatch(ID, id), "id", "an id such as 12.0", id)
        found: Report = json.loads(
            await self._run_own_command("incident", "show", id, "--json", "--entries", str(ENTRIES_MOST))
        )
        return found

    @verb("decision", CLIENT, cached=True)
    async def _handle_decision(self, request: Request, vm: str) -> Decision:
        """Report the decision that placed `vm` on its node, as `corolistener why vm --decision` does. This can take 20 s."""
        return {"lines": (await self._run_own_command("why", "vm", "--decision", "--", vm)).splitlines()}

    async def _run_own_command(self, *words: str, stdin: bytes = b"") -> str:
        """Return the output of a command. It runs as a process, because merging the events of many nodes in a
        thread would take the interpreter from the heartbeats (safety rule 6)."""
        turn = self._merging if words[0] == "events" else self._running
        try:
            async with asyncio.timeout(RUN_S), turn:
                await asyncio.sleep(self._free_at.get(turn, 0.0) - time.monotonic())
                self._free_at[turn] = time.monotonic() + PAUSE_S
                program, output = await self._programs.run_with_output(("nice", *self._program, *words), stdin)
                self._free_at[turn] = time.monotonic() + PAUSE_S
        except TimeoutError:
            raise RequestRefused("timeout", f"the stores did not answer within {RUN_S:g} s; try again") from None
        except OSError as error:
            raise RequestRefused("failed", f"`corolistener {words[0]}` cannot be run: {error.strerror}") from None
        if program.code:
            raise RequestRefused("failed", program.last_stderr_line().removeprefix("corolistener: "))
        if len(output) > MOST - 8192:
            raise RequestRefused("failed", f"the answer is larger than 1 MiB; see `corolistener {words[0]}`")
        return output


def _read_newest_events(places: list[str], question: Newest) -> list[Event] | None:
    """Return the events of the stores that can be read. Blocks. Returns None if no store can be read."""
    rows = {}
    failures = []
    for place in places:
        try:
            rows.update({event_key(each): each for each in run_query(place, question).events})
        except CorolistenerError:  # its text can contain the URL of the database
            failures.append(place)
    if failures == places:
        return None
    return [queries.to_shortened_event(each) for each in sorted(rows.values(), key=lambda each: each["time"])[-question.most :]]
