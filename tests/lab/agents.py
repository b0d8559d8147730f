"""The lab's power switch, and the fence agent that daemons use to reach it. A node that is switched off really loses its power.

    with Power(cluster) as power:
        power.manner[3] = Manner.HANGS

A daemon lives in the namespaces of its node and sees no process of another node. So the switch runs outside, in the process
that made the cluster. Its sockets are on the nodes' disks, next to the agent, which has the interface of fence-agents: options
on stdin, exit status 0 for success. A cut of the lab's network does not affect it: a management network is separate.
"""

import json
import shutil
import socketserver
import threading
from enum import Enum
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NamedTuple

from lab.machine import LabError

if TYPE_CHECKING:
    from lab.cluster import Cluster
    from lab.host import Host
    from lab.node import Node

SOURCE = Path(__file__).with_name("fence_lab")
PROGRAM, SOCKET = "/etc/corolistener/fence_lab", "/etc/corolistener/power"
PASSWORD = "lab-pass-word"
"""The switch requires it, so an agent that does not pass on its options fails."""


class Manner(Enum):
    """How the agent for a node behaves."""

    WORKS = "works"
    FAILS = "fails"
    HANGS = "hangs"
    """The agent never answers, and the switch does nothing."""
    TIMES_OUT = "times-out"
    """The switch turns the node off, but the agent gets no answer and reports a failure."""
    LIES = "lies"
    """The agent reports success, but the node is still on."""


class Call(NamedTuple):
    """One run of the agent: the node that it ran on, its action, and the node that it acted on."""

    by: int
    action: str
    node: int


def agent(*nodes: int | str, **more: Any) -> dict[str, Any]:
    """Return a [[fencing.agent]] table for the settings of a lab node. `more` overrides single keys."""
    options = {"plug": "{name}", "passwd": PASSWORD}
    return {"nodes": list(nodes), "program": PROGRAM, "options": options, **more}


class Power:
    """The power switch of one cluster. `manner` and `slow_s` (delay in seconds before the switch acts) are by id of the node
    that is switched. `calls` are the agents' runs, oldest first. With `start`, a node that is switched on starts as at boot."""

    def __init__(self, cluster: "Cluster", *, start: bool = True) -> None:
        self.cluster, self.start = cluster, start
        self.manner: dict[int, Manner] = {}
        self.slow_s: dict[int, float] = {}
        self.calls: list[Call] = []
        self._one = threading.Lock()
        self._over = threading.Event()
        self._servers: list[tuple[_Socket, threading.Thread]] = []

    def __enter__(self) -> "Power":
        for node in self.cluster.nodes:
            self.install(node)
        return self

    def __exit__(self, *_: object) -> None:
        """Stop answering agents. Return when no switching is in progress."""
        self._over.set()
        for server, thread in self._servers:
            server.shutdown()
            thread.join()
            server.server_close()
        with self._one:
            pass

    def install(self, node: "Node") -> None:
        """Put the agent on a node's disk, and a socket of the switch next to it."""
        program, path = node.path(PROGRAM), node.path(SOCKET)
        shutil.copy(SOURCE, program)
        program.chmod(0o755)
        path.unlink(missing_ok=True)
        server = _Socket(str(path), _Asked)
        server.power, server.by = self, node.nodeid
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True)
        thread.start()
        self._servers.append((server, thread))

    def switch_on(self, node: "Node") -> None:
        """Power a node on by hand. No agent can act until the node has begun to start."""
        with self._one:
            if not node.on:
                node.power_on(start=True)

    @property
    def switches(self) -> list[Call]:
        """The calls that were to change the power. The daemons' self-checks ask for it at any time."""
        return [call for call in self.calls if call.action != "status"]

    def count(self, action: str, node: int) -> int:
        """Return how often an agent was run with this action for this node."""
        return sum((call.action, call.node) == (action, node) for call in self.calls)

    def answer(self, by: int, asked: dict[str, str]) -> tuple[int, str]:
        """Return the exit status and the message of an agent."""
        if asked.get("passwd") != PASSWORD:
            return 1, "Unable to connect/login to fencing device"
        action, plug = asked.get("action", ""), asked.get("plug", "")
        node = next((each for each in self.cluster.nodes if plug in (each.name, str(each.nodeid))), None)
        if action == "monitor":
            return 0, ""
        if node is None:
            return 1, f"Failed: no plug {plug!r}"
        self.calls.append(Call(by, action, node.nodeid))
        manner = self.manner.get(node.nodeid, Manner.WORKS)
        if manner is Manner.HANGS:
            self._over.wait()
            return 1, "the lab is over"
        self._over.wait(self.slow_s.get(node.nodeid, 0))
        if manner is Manner.FAILS:
            return 1, "Failed: Timed out waiting to power off"
        if manner is not Manner.LIES and (words := self._switch(node, action)) is not None:
            return words
        return (1, "Failed: connection reset by power switch") if manner is Manner.TIMES_OUT else (0, "")

    def _switch(self, node: "Node", action: str) -> tuple[int, str] | None:
        """Carry out the action. Return None if it is done, otherwise the agent's exit status and message."""
        with self._one:
            if self._over.is_set():
                return 1, "the lab is over"
            if action == "status":
                return 0 if node.on else 2, ""
            if action not in ("off", "on", "reboot"):
                return 1, f"Failed: Unrecognised action {action!r}"
            try:
                if action != "on" and node.on:
                    node.power_off()
                if action != "off" and not node.on:
                    node.power_on(start=self.start)
            except LabError as error:
                return 1, f"Failed: {error}"
        return None


class HostPower(Power):
    """The power switch of whole hosts, which are the nodes 1, 2 ... It only switches off: add the agent with `--then off`."""

    def __init__(self, hosts: "list[Host]") -> None:
        super().__init__(SimpleNamespace(nodes=hosts))
        for nodeid, host in enumerate(hosts, 1):
            host.nodeid = nodeid

    def __enter__(self) -> "Power":
        for host in self.cluster.nodes:
            host.before_boot.append(self.install)  # a socket belongs to one mount of the host's overlay
        return super().__enter__()

    def __exit__(self, *_: object) -> None:
        for host in self.cluster.nodes:
            host.before_boot.remove(self.install)
        super().__exit__()


class _Socket(socketserver.ThreadingUnixStreamServer):
    """The switch's socket on one node."""

    daemon_threads = True
    power: Power
    by: int


class _Asked(socketserver.StreamRequestHandler):
    """One agent's request: a line of JSON with its options. The answer is a line with its exit status and message."""

    server: _Socket

    def handle(self) -> None:
        line = self.rfile.readline()
        if not line:
            return
        status, words = self.server.power.answer(self.server.by, json.loads(line))
        try:
            self.wfile.write(json.dumps([status, words]).encode() + b"\n")
        except OSError:
            pass  # the agent has already been killed
