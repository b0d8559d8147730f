"""A virtual cluster behind a real control server: real Operators and a real core, while the virtual time passes.

Nothing is scripted: a request goes to the core of one node and over the virtual ring to the others, and the answer is what that
core knows. The virtual cluster and the server share one thread; other threads send it scenario commands.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NoReturn

from corolistener.answers.status import Status
from corolistener.core.protocol.actions import Answer, CheckXapi
from corolistener.core.protocol.events import Outcome, RequestMade, Result
from corolistener.core.protocol.requests import MaintenanceRequest, OperatorRequest, RestartRequest, StartRequest, StopRequest
from corolistener.daemon.control.sessions import Sessions
from corolistener.daemon.process.waiting import StepCallbacks
from corolistener.daemon.programs.unprotected_requests import UnprotectedRequests
from corolistener.daemon.requests.drill import Drills
from corolistener.daemon.requests.mirrors import MirrorRequests
from corolistener.daemon.requests.operators import Operators
from corolistener.daemon.requests.roster import RosterRequests
from corolistener.errors import EffectError
from corolistener.history.unprotected import HostLists
from corolistener.ids import Instant, NodeId, VmName
from corolistener.settings.schema import Settings
from corolistener.sim.runs.script import Teller
from corolistener.wire.unprotected import Domain, HostList

from .serving import serving

STEP_MS, STEP_S = 20, 0.002
"""The virtual time (ms) that passes at each pause of the event loop, and the length of the pause (s)."""


class Log:
    """Records the log lines that the daemon would write."""

    def __init__(self) -> None:
        self.lines: list[tuple[str, dict[str, str]]] = []

    def say(self, code: str, **fields: str) -> None:
        self.lines.append((code, fields))


class VirtualNode:
    """The parts of a `daemon.Node` that Operators need, for one daemon of the virtual cluster."""

    unusable = ""
    settings = Settings()

    def __init__(self, teller: Teller, me: NodeId) -> None:
        self.teller, self.me, self.log, self.started_ms = teller, me, Log(), 0
        self.answered: Callable[[Answer], None] = lambda answer: None
        self.stepped: StepCallbacks = []
        self._heard = 0

    @property
    def daemon(self) -> Any:
        return self.teller.w.daemons[self.me]

    @property
    def core(self) -> Any:
        return self.daemon.pump.core

    @property
    def config(self) -> Any:
        return self.daemon.config

    def status(self) -> Status:
        status: Status = self.core.status(Instant(self.daemon.now()))
        return status

    def pull_parameters(self) -> NoReturn:
        raise EffectError("pull", "a virtual node has no network")

    def reason_not_to_start(self, name: VmName, uuid: str, sharing: tuple[VmName, ...], followed: bool = False) -> str:
        why: str = self.core.reason_not_to_start(name, self.daemon.now(), uuid, sharing, followed)
        return why

    def process_events(self, events: list[Any]) -> None:
        """Give events to the daemon. The checkers must know users' requests, because they compare the cluster with them."""
        for event in events:
            if isinstance(event, RequestMade):
                self._wanted(event.body)
        self.daemon.take(*events)

    def _wanted(self, request: OperatorRequest) -> None:
        vm_world = self.teller.vm_world
        vm_world.record_force(request)
        match request:
            case StopRequest(name):
                vm_world.users.shut_down.add(name)
                vm_world.users.ordered_down.add(name)
                vm_world.users.wanted[name] = False
            case StartRequest(name) | RestartRequest(name) if name in vm_world.users.vms:
                vm_world.users.wanted[name] = True
            case MaintenanceRequest(node, on):
                vm_world.maintenance = (vm_world.maintenance | {node}) if on else (vm_world.maintenance - {node})

    def pass_time(self, ms: int = STEP_MS) -> None:
        """Let virtual time pass, and hand over the answers that arrived."""
        self.teller.w.pass_time(ms)
        told = self.teller.w.told[self._heard :]
        self._heard += len(told)
        for _, node, what in told:
            if node == self.me and isinstance(what, Answer):
                self.answered(what)
        for callback in self.stepped:
            callback()


def serve_unprotected_vms(operators: Operators, sessions: Sessions) -> None:
    """The simulator has no side groups. So a member's list has what its inventory names, and this node's `unmanaged` VMs."""
    lists = HostLists(0, "", [])
    served = UnprotectedRequests(operators.node, lists, lambda dismissal: None)
    sessions.register_verbs(served)
    answer = sessions.handlers["unprotected-vms"]

    def list_and_answer(request):
        core = operators.node.core
        served.members = set(core.nodes_with_known_vms())
        running = {each["node"]: {vm["name"]: vm["why"] for vm in each["vms"]} for each in core.unprotected_vms()}
        for node in served.members:
            defined = dict(operators.unmanaged()) if node == operators.node.me else {}
            runs = running.get(node, {})
            vms = [Domain(name, name, "running" if name in runs else "off", why=why) for name, why in (defined | runs).items()]
            lists.on_message(node, HostList(node, "", 0, tuple(vms)), served.members)
        return answer(request)

    sessions.handlers["unprotected-vms"] = list_and_answer


class Scene:
    """The cluster and the node that operators use. `play` runs scenario commands, and may be called from any thread."""

    def __init__(self, commands: tuple[str, ...], me: NodeId) -> None:
        self.teller = Teller()
        self.teller.play(list(commands))
        self.node = VirtualNode(self.teller, me)
        self.operators: Operators = None  # type: ignore[assignment]
        self.loop: asyncio.AbstractEventLoop = None  # type: ignore[assignment]
        self.step_s = STEP_S

    def call(self, function: Callable[..., object], *arguments: object) -> None:
        """Call a function in the cluster's thread, between two steps of virtual time."""

        async def call() -> None:
            function(*arguments)

        asyncio.run_coroutine_threadsafe(call(), self.loop).result(60)

    def play(self, *commands: str) -> None:
        """Run scenario commands."""
        self.call(self.teller.play, list(commands))

    def create(self, *names: str, on: str = "n1") -> None:
        """Create VMs whose names may contain spaces, which scenario files do not support, and wait until they run."""
        self.call(self.teller.do_vm, "create", *names, "on", on)
        self.play("settle")

    def note(self, code: str, fields: Mapping[str, str]) -> None:
        self.node.log.say(code, **fields)

    def serve(self, sessions: Sessions) -> None:
        self.sessions = sessions
        sessions.register_verbs(self.operators)
        sessions.register_verbs(Drills(self.operators))
        sessions.register_verbs(MirrorRequests(self.operators))
        serve_unprotected_vms(self.operators, sessions)
        sessions.handlers["revision"] = self._handle_revision
        sessions.handlers["statistics"] = self._handle_statistics
        RosterRequests(self.node, sessions, bytes, bool)  # type: ignore[arg-type]

    async def _handle_revision(self, request: object) -> dict[str, int]:
        """The real verb needs an event store. Here, anything may have changed whenever time has passed."""
        return {"revision": self.teller.w.heap.now}

    async def _handle_statistics(self, request):
        """The real verb needs an event loop's timers and libvirt."""
        return {"loop_delay": {"bounds_ms": [], "counts": [0], "sum_ms": 0.0}, "waiting_ms": {}, "migrations": []}

    async def live(self) -> None:
        while True:
            self.node.pass_time()
            await asyncio.sleep(self.step_s)


@contextmanager
def simulated(run_dir: str, *commands: str, me: int = 1) -> Iterator[Scene]:
    """Start a cluster, run these commands, and serve the control sockets of node `me`."""
    scene = Scene(commands, NodeId(me))
    scene.operators = Operators(scene.node, None)  # type: ignore[arg-type]
    with serving(run_dir, scene) as server:
        scene.loop = server._listeners[0].get_loop()
        living = asyncio.run_coroutine_threadsafe(scene.live(), scene.loop)
        try:
            yield scene
        finally:
            living.cancel()
            if not living.cancelled():
                living.result(60)


@contextmanager
def unable(xapi: Any, restart: bool) -> Iterator[None]:
    """Keep all hosts from running the health check of the simulated xapi, or its restart."""
    able = xapi._execute_action

    def carry_out(node: NodeId, action: object) -> Any:
        fails = isinstance(action, CheckXapi) and action.restart == restart
        return Outcome(Result.SUPERSEDED, "out of memory") if fails else able(node, action)

    xapi._execute_action = carry_out
    try:
        yield
    finally:
        xapi._execute_action = able
