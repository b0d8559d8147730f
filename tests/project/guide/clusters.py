"""The README's two clusters in the simulator, behind the real control socket of one node.

The simulated time passes only while a command waits. So a state lasts, however slow this machine is.
"""

import asyncio
import contextlib
import itertools
import re
from collections.abc import Iterator
from pathlib import Path

from unit.daemon.chronicled import Chronicled
from unit.daemon.serving import serving
from unit.daemon.simulated import Scene, VirtualNode

from corolistener.core.protocol.requests import Policy, PolicyRequest
from corolistener.daemon.requests.operators import Operators
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId, VmName
from corolistener.sim.machine.instances import with_disks
from corolistener.sim.runs.script import Teller
from corolistener.sim.world import by_hand
from corolistener.sim.world.options import parse_vm

SHARED = "shared"
MIRRORED = "mirrored"
TIMING = "heartbeat_ms=1500 lease_ms=9130"
"""Heartbeats take most of the processor's time."""
VMS = "isolation=10s boots=never progress return hold-off=5s"
CLUSTERS = {
    SHARED: (
        f"nodes 2 disk arbiter device=1 no-cloud priority=100,90 {TIMING}",
        f"vms watchdog=120s locks=90s disk-on-storage {VMS}",
    ),
    MIRRORED: (f"nodes 3 no-cloud priority=100,90,80 {TIMING}", f"vms watchdog=10s mirrors resync=5s {VMS}"),
}
THIRD = NodeId(3)
WEB = VmName("web")
STEP_MS = 250
LIMIT_S = 90


def _node_id(name: str) -> NodeId:
    return NodeId(int(name.removeprefix("n")))


class Unchecked:
    """Takes the place of the simulator's checkers, which learn of an operator's overrides only from a story."""

    def _ignore(self, *_) -> None:
        pass

    look = loses_power = before = begins = _ignore
    on_conf_changed = on_vm_created = on_message_decided = on_message_sent = _ignore


class Site:
    """A cluster with the VM web on `home`. With a `store`, the nodes write their events there."""

    def __init__(self, cluster: str, home: str, store: Path | None = None) -> None:
        self._mirrored = cluster == MIRRORED
        if store:
            self._player = Chronicled(store, *CLUSTERS[cluster])
            self.teller = self._player.teller
        else:
            self._player = None
            self.teller = Teller()
            self.teller.play(list(CLUSTERS[cluster]))
        self.teller.w.checker = Unchecked()
        vm_world = self.teller.vm_world
        if self._mirrored:  # as after `join --vms none`
            vm_world.blind.add(THIRD)
            vm_world.nodes[THIRD].watchdog.timeout_ms = 0
        self.play("boot; advance 8s")
        words = ["memory=1G", "needs=bridge:vmbr0"]
        if self._mirrored:
            self.play(f"mirror {home} create web; advance 3s")
            words.append("mirrors=web")
        vm_world.create_vm_by_hand(with_disks(parse_vm(WEB, words)), _node_id(home))
        self.play(f"fault guest-works {home} web 400; advance 12s")

    def play(self, story: str) -> None:
        """Play commands of tests/scenarios, which have semicolons between them."""
        if self._player:
            self._player.play(*story.split(";"))
        else:
            self.teller.play(story.split(";"))

    def machines(self) -> str:
        """Return what the hypervisors execute, and what the copies of the mirrors are."""
        self.teller.play([])
        asked = ["show vms", "mirrors"] if self._mirrored else ["show vms"]
        return "\n".join(self.teller.play(asked))

    def await_machines(self, pattern: str) -> None:
        """Let the time pass until `machines` matches, but for at most LIMIT_S."""
        for _ in range(LIMIT_S):
            if re.search(pattern, self.machines(), re.DOTALL):
                return
            self.teller.w.pass_time(1000)


class Desk(Scene):
    """The node at which the operator types. It also stands in for the module `time` of a command."""

    def __init__(self, site: Site, host: str) -> None:
        self.teller = site.teller
        self.node = VirtualNode(self.teller, _node_id(host))
        self.operators = Operators(self.node, None)
        self.operators._numbers = itertools.count(self.teller.w.requests + 1)  # the story's requests have had their answers
        hypervisor = self.teller.vm_world.nodes[self.node.me].hypervisor
        self.operators.unmanaged = lambda: [(name, "its metadata says manage no") for name in hypervisor.released]
        self.operators.edit = self._edit

    async def _edit(self, name: VmName, policy: Policy) -> None:
        by_hand.set_policy(self.teller.vm_world, self.node.me, PolicyRequest(name, policy))

    @contextlib.contextmanager
    def open(self, run_directory: Path) -> Iterator[None]:
        """Serve the control socket."""
        with serving(str(run_directory), self) as server:
            self.loop = server._listeners[0].get_loop()
            living = asyncio.run_coroutine_threadsafe(self.live(), self.loop)
            try:
                yield
            finally:
                if not living.cancel():
                    living.result()

    async def live(self) -> None:
        """Let the time pass while a request is open. If the simulation fails, end the requests."""
        try:
            while True:
                if self.operators._waiting:
                    self.node.pass_time(STEP_MS)
                await asyncio.sleep(0.01)
        finally:
            for answer, _ in self.operators._waiting.values():
                answer.set_exception(RequestRefused("failed", "the simulation has ended"))

    def monotonic(self) -> float:
        return self.teller.w.heap.now / 1000

    def sleep(self, _seconds: float) -> None:
        self.call(self.node.pass_time, 1000)
