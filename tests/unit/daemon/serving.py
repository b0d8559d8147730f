"""A real ControlServer in its own thread, for tests of the server and of its clients."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import corolistener.daemon.main  # noqa: F401 - fills VERBS
from corolistener.daemon.control.server import ControlServer
from corolistener.daemon.control.sessions import Peer, Request, Sessions
from corolistener.daemon.control.verbs import VERBS as VERBS
from corolistener.errors import RequestRefused
from corolistener.wire import listing

Progress = Callable[[dict[str, Any]], None]
Answer = Callable[[str, dict[str, Any], Progress, Peer], Awaitable[dict[str, Any]]]

STATUS: dict[str, Any] = {
    "version": "0.1.0",
    "protocol": 2,
    "level": 2,
    "held_back_by": [],
    "uptime_ms": 93_784_000,
    "cluster": "VMmanager",
    "node": {"id": 7, "name": "n7", "address": "172.31.224.72"},
    "role": "master",
    "mode": "running",
    "phase": "settled",
    "acting": True,
    "quorate": True,
    "ring": "7.24",
    "epoch": "24.0",
    "master": 7,
    "waits_for": [],
    "lease": {"valid": True, "ms_left": 4200, "duration_ms": 5130},
    "nodes": [
        {
            "id": node,
            "name": f"n{node}",
            "ip": ip,
            "status": "joined",
            "role": role,
            "priority": priority,
            "replication": True,
            "config_version": 3,
            "member": True,
            "eligible": True,
            "why": [],
            "unable": None,
            "fences": None,
            "watchdog_ms": None,
        }
        for node, ip, role, priority in (
            (7, "172.31.224.72", "M", 100),
            (9, "172.31.224.74", "S", 40),
            (13, "172.31.224.80", "S", 10),
        )
    ],
    "config": {"version": 3, "sha256": "9f" * 32, "rewriting": "idle"},
    "file": {"version": 3, "sha256": "9f" * 32},
    "address": {"ip": "172.31.224.70", "prefix": 32, "device": "vmbr0", "state": "held", "appeared": []},
    "service": {"state": "running"},
    "locks": {"service": True, "relocated": True},
    "bad_messages": 0,
    "ledger": {
        "version": "24.1.7",
        "stored": "24.1.7",
        "open": True,
        "committed": True,
        "placements": 12,
        "doubt": None,
        "waits": None,
        "owner": None,
        "without": [],
    },
    "owed": [],
    "proven": [],
    "drills": [],
    "foreign": None,
    "unusable": None,
    "differences": [],
    "missing_links": [],
    "corosync_stopped": False,
    "verdict": {"state": "acts", "why": None, "nodes": [], "text": ""},
    "watchdog": {"state": "idle", "device": "absent", "why": "harmless"},
    "database": None,
    "health": {
        "duties": [],
        "paused_by": None,
        "uplinks": [],
        "firewalls": [],
        "links": [],
        "storages": [],
        "state_disks": [],
        "slow": [],
        "full": [],
        "devices": [],
        "findings": [],
        "checked": [],
    },
    "rolled_back": None,
    "panic": None,
    "hook": None,
    "alone": None,
}
"""The status of a cluster with three nodes, as the daemon on node 7 reports it."""


class Told:
    """Gives scripted answers to all verbs that need a node, and records the requests and the log."""

    def __init__(self, answer: Answer | None = None) -> None:
        self.reply: dict[str, Any] = STATUS
        self.answer = answer
        self.asked: list[tuple[str, dict[str, Any]]] = []
        self.notes: list[tuple[str, dict[str, str]]] = []
        self.noted = threading.Event()

    def status(self) -> dict[str, Any]:
        return self.reply

    async def request(self, verb: str, args: dict[str, Any], progress: Progress, peer: Peer) -> dict[str, Any]:
        self.asked.append((verb, args))
        if self.answer is None:
            raise RequestRefused("not-now", f"no answer to {verb} is prepared")
        return await self.answer(verb, args, progress, peer)

    def serve(self, sessions: Sessions) -> None:
        sessions.handlers = dict.fromkeys(VERBS, self._handle) | sessions.handlers

    async def _handle(self, request: Request) -> Any:
        if request.verb != "status":
            return await self.request(request.verb, request.args, request.progress, request.session.peer)
        status: Any = self.status()
        return listing.table_answer(status) if request.args.get("table") is True else status

    def note(self, code: str, fields: Mapping[str, str]) -> None:
        self.notes.append((code, dict(fields)))
        self.noted.set()


@contextmanager
def serving(run_dir: str, handler: Any, group: str = "") -> Iterator[ControlServer]:
    """Run the server while the context is open. `handler` has the methods `note` and `serve` of a `Told`."""
    loop = asyncio.new_event_loop()
    server = ControlServer(run_dir, group, handler.note)
    handler.serve(server.sessions)
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        asyncio.run_coroutine_threadsafe(server.start(), loop).result(30)
        yield server
    finally:
        asyncio.run_coroutine_threadsafe(server.close(), loop).result(30)
        loop.call_soon_threadsafe(loop.stop)
        thread.join(30)
        loop.close()
