"""Types a command line on a host of the room. Parser, verb, the daemon's handlers and the core are the real ones.

There is no socket and no thread, so a forked simulation can use it. The room's time passes while a command waits.
"""

import asyncio
import contextlib
import io
import json
import os
import shlex
from collections.abc import Iterator
from typing import NamedTuple
from unittest.mock import patch

from unit.daemon.simulated import VirtualNode, serve_unprotected_vms

from corolistener.cli import verbs
from corolistener.cli.common import session, waiting
from corolistener.cli.mirror import following
from corolistener.core.protocol.events import RecoveryAsked
from corolistener.core.protocol.requests import PolicyRequest
from corolistener.core.protocol.unmanaged import LET_GO
from corolistener.daemon.control.sessions import Peer, Request, Session, Sessions
from corolistener.daemon.requests import operators, roster
from corolistener.daemon.requests.mirrors import MirrorRequests
from corolistener.errors import RequestRefused
from corolistener.sim.world import by_hand
from corolistener.wire.control.frames import ADMIN

from .room import TICK_MS, Room

VERBS = ("status", "vm", "fence", "recover", "arm", "disarm", "panic", "maintenance", "drain", "balance", "mirror")
"""The verbs that can be typed. Others also work on the machine that runs the tests."""
LOOP_TURNS = 4
"""An answer passes through a future and a task before its handler returns."""

for _verb in VERBS:
    verbs.module_of(_verb)  # or each forked process would import it again


class Printed(NamedTuple):
    """The exit status of a command, and both its outputs."""

    status: int
    text: str


class Loop(asyncio.SelectorEventLoop):
    def __init__(self, room: Room) -> None:
        super().__init__()
        self.room = room

    def time(self) -> float:
        return self.room.now / 1000


class Node(VirtualNode):
    def process_events(self, events) -> None:
        for event in events:
            if isinstance(event, RecoveryAsked):
                self.teller.vm_world.mirrors.record_recovery_overrides(event.nodes)
        super().process_events(events)


class Console:
    """Stands in for the client of one host's daemon, and for the module `time`."""

    def __init__(self, room: Room, host: int) -> None:
        self.room = room
        self.host = host
        self.loop = Loop(room)
        self.node = Node(room.teller, host)
        self.node._heard = len(room.world.told)
        self.hypervisor = room.world.vm_world.nodes[host].hypervisor
        served = operators.Operators(self.node, None)
        served._numbers = self._request_numbers()
        served.unmanaged = lambda: [(name, LET_GO) for name in self.hypervisor.released]
        served.edit = self._edit_released_vm
        self.sessions = Sessions()
        self.sessions.register_verbs(served)
        self.sessions.register_verbs(MirrorRequests(served))
        serve_unprotected_vms(served, self.sessions)
        roster.RosterRequests(self.node, self.sessions, bytes, bool)

    def _request_numbers(self) -> Iterator[int]:
        while True:
            self.room.world.requests += 1
            yield self.room.world.requests

    async def _edit_released_vm(self, name, policy) -> None:
        by_hand.set_policy(self.room.world.vm_world, self.host, PolicyRequest(name, policy))

    async def find_living_nodes(self, *_) -> tuple[int, ...]:
        world = self.room.world
        running = sorted({*world.daemons, *world.totem.nodes})
        return tuple(node for node in running if world.totem.can_reach(self.host, node))

    # -- the client

    def __enter__(self) -> "Console":
        return self

    def __exit__(self, *_) -> None:
        pass

    def status(self):
        return self.request("status")

    def request(self, verb, args=None, on_progress=None):
        reports = []
        asker = Session(Peer(1, 0, 0, ADMIN), reports.append, bool)
        request = Request(verb, json.loads(json.dumps(args or {})), asker, reports.append)
        daemon = self.room.world.daemons.get(self.host)
        if daemon is None:
            raise RequestRefused("gone", "the daemon has ended")
        task = self.loop.create_task(self.sessions.handlers[verb](request))
        while True:
            for _ in range(LOOP_TURNS):
                self.loop.run_until_complete(asyncio.sleep(0))
            while reports and on_progress:
                on_progress(reports.pop(0))
            if task.done():
                return json.loads(json.dumps(task.result() or {}))
            self.sleep(TICK_MS / 1000)
            if self.room.world.daemons.get(self.host) is not daemon:
                raise RequestRefused("gone", "the daemon has ended")

    # -- the clock

    def monotonic(self) -> float:
        return self.loop.time()

    def time(self) -> float:
        return self.room.world.wall_s

    def sleep(self, seconds: float) -> None:
        self.room.advance(max(TICK_MS, round(seconds * 1000)))
        self.node.pass_time(0)


async def _skip_reading(_read) -> None:
    """The hosts have no corosync.conf with further links."""


def type_command(room: Room, host: int, line: str) -> Printed:
    """Run `corolistener LINE` on this host, without a terminal."""
    words = shlex.split(line)
    assert words[0] in VERBS, f"`corolistener {line}` cannot be typed in the simulator"
    console = Console(room, host)
    output = io.StringIO()
    with (
        contextlib.closing(console.loop),
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(output),
        patch.object(session, "_connect_to_daemon", lambda *_: console),
        patch.object(waiting, "time", console),
        patch.object(following, "time", console),
        patch.object(roster, "run_in_thread", _skip_reading),
        patch.multiple(operators, time=console, now=console.node.daemon.now, find_living_nodes=console.find_living_nodes),
    ):
        try:
            status = verbs.run(["--config", os.devnull, *words])
        except SystemExit as end:
            status = end.code
    return Printed(status, output.getvalue().strip())
