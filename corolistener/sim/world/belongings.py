"""Guests that write their TPM, users that take snapshots, and the port over which nodes fetch copies (`vms state`)."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from corolistener.core.protocol.actions import BelongingsAction, FetchCopy
from corolistener.core.protocol.events import BelongingsChanged, Outcome, Result
from corolistener.engine.ports import Finish
from corolistener.ids import NodeId
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.machine.instances import Instance
from corolistener.sim.world.nodes import Daemon, Nodes

TAKES_MS = (20, 2, 200)
NOTICE_MS = 500
WRITES_MS = (0, 1500, 4000, 7000)
"""When a guest writes after each start or resume. It also writes just before each pause and stop."""


@dataclass(slots=True)
class Write:
    """The last write of a guest. `may_be_lost` is True once the cluster has given up its node."""

    node: NodeId
    at: int
    may_be_lost: bool = False


class Belongings:
    """The fault `copies` closes a node's way to the copies of other nodes. With `tpm-loop`, its guests never stop writing."""

    def __init__(self, world: Nodes, hypervisor: Callable[[NodeId], Hypervisor]) -> None:
        self.world = world
        self.hypervisor = hypervisor
        self.last: dict[str, Write] = {}

    def on_execution_switch(self, node: NodeId, instance: Instance) -> None:
        """Play a guest that is about to begin or cease to execute."""
        if instance.running:
            self._write_tpm_state(node, instance)
            return
        for delay_ms in WRITES_MS:
            self.world.heap.after(delay_ms, partial(self._simulate_guest_activity, node, instance, again=not delay_ms))

    def _simulate_guest_activity(self, node: NodeId, instance: Instance, again: bool) -> None:
        hypervisor = self.hypervisor(node)
        if not instance.running or hypervisor.frozen:
            return
        self._write_tpm_state(node, instance)
        if again and "tpm-loop" in hypervisor.faults:
            self.world.heap.after(NOTICE_MS, partial(self._simulate_guest_activity, node, instance, again))
        files = hypervisor.belongings.files
        uuid = instance.vm.uuid
        if not files[uuid].snapshots and not hypervisor.jobs.get(instance.vm.name):
            files[uuid] = replace(files[uuid], snapshots=frozenset({self.world.heap.now}))

    def _write_tpm_state(self, node: NodeId, instance: Instance) -> None:
        files = self.hypervisor(node).belongings.files
        uuid = instance.vm.uuid
        files[uuid] = replace(files[uuid], tpm=self.world.heap.now)
        self.last[uuid] = Write(node, self.world.heap.now)
        self.world.heap.after(NOTICE_MS, partial(self._notify_daemon_of_change, node, uuid))

    def _notify_daemon_of_change(self, node: NodeId, uuid: str) -> None:
        if (daemon := self.world.daemons.get(node)) is not None:
            daemon.take(BelongingsChanged(uuid))

    def on_daemon_started(self, node: NodeId) -> None:
        for uuid in self.hypervisor(node).belongings.files:
            self.world.heap.after(NOTICE_MS, partial(self._notify_daemon_of_change, node, uuid))

    def start_action(self, daemon: Daemon, action: BelongingsAction, finish: Finish) -> None:
        """Begin an action. It ends with its daemon."""
        node = daemon.machine.id

        def finish_action() -> None:
            local = self.hypervisor(node).belongings
            if daemon.alive:
                finish(self._fetch_copy(node, action) if isinstance(action, FetchCopy) else local.perform_action(action))

        self.world.heap.after(self.world.chance.draw_between(*TAKES_MS), finish_action)

    def _fetch_copy(self, node: NodeId, action: FetchCopy) -> Outcome:
        copies = self.hypervisor(node).belongings.copies
        if action.sha256 not in copies and not any(self._can_serve_copy(each, node, action.sha256) for each in action.sources):
            return Outcome(Result.FAILED, "no member has it")
        copies.add(action.sha256)
        return Outcome(Result.DONE)

    def _can_serve_copy(self, source: NodeId, node: NodeId, checksum: str) -> bool:
        daemon = self.world.daemons.get(source)
        if daemon is None or not daemon.responsive or "copies" in self.world.machines[node].hung:
            return False
        return self.world.totem.can_reach(node, source) and checksum in self.hypervisor(source).belongings.copies
