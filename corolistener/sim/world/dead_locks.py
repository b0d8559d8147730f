"""Image locks that outlive their machine (`vms locks=90s`), and the storage hook that ends them (`vms release`)."""

from corolistener.core.protocol.actions import FreeDisks, PingHost, ReportRestart
from corolistener.core.protocol.events import Outcome, Result
from corolistener.engine.ports import Cancel, Finish
from corolistener.ids import NodeId, VmName
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.world.nodes import Nodes
from corolistener.sim.world.storage import Path

RELEASE_MS = 700
PING_MS = 200


class DeadLocks:
    """`held`: for each VM, the machine that lost its power with an instance, and the end of the server's lease."""

    def __init__(self, world: Nodes, lock_ms: int) -> None:
        self.world = world
        self.lock_ms = lock_ms
        self.held: dict[VmName, tuple[NodeId, int]] = {}

    def on_power_off(self, node: NodeId, hypervisor: Hypervisor) -> None:
        if self.lock_ms:
            names = [name for name, each in hypervisor.instances.items() if not each.arriving]
            self.held = {name: each for name, each in self.held.items() if each[0] != node}
            self.held |= dict.fromkeys(names, (node, self.world.heap.now + self.lock_ms))

    def locked_until(self, name: VmName) -> int:
        """Return when the lock on the VM's image ends; 0 if it has ended. A machine that has booted has ended its locks."""
        node, until = self.held.get(name, (NodeId(0), 0))
        return until if until > self.world.heap.now and not self.world.machines[node].powered else 0

    def are_kept(self, hypervisor: Hypervisor) -> bool:
        """Return whether the server still has the locks of a living machine. An isolated one renews no lease."""
        if hypervisor.isolated is None:
            return True
        return not hypervisor.forgotten and self.world.heap.now < hypervisor.isolated_at + self.lock_ms

    def start_action(self, caller: NodeId, action: PingHost | ReportRestart, path: Path, finish: Finish) -> None:
        """Carry out an action about the machine that has this path."""
        if isinstance(action, PingHost):
            self._ping_host(caller, path, finish)
        else:
            outcome = self.report_restart(caller, path.hypervisor)
            self.world.heap.after(0, lambda: finish(outcome))

    def _ping_host(self, caller: NodeId, path: Path, finish: Finish) -> None:
        """Ping a lost machine. The action fails if the machine answers. A machine answers on the networks of the ring and of
        the storage."""
        lost = path.hypervisor
        reached = path.wire != "hangs" or self.world.totem.can_reach(caller, lost.node)
        outcome = Outcome(Result.DONE)
        if reached and self.world.machines[lost.node].powered and not lost.frozen:
            outcome = Outcome(Result.FAILED, "the node answers a ping")
        self.world.heap.after(PING_MS, lambda: finish(outcome))

    def report_restart(self, caller: NodeId, lost: Hypervisor) -> Outcome:
        """End all locks of a machine. With the fault `activate-fails`, the server refuses."""
        if "activate-fails" in self.world.machines[caller].hung:
            return Outcome(Result.FAILED, "the server refuses")
        self.held = {name: each for name, each in self.held.items() if each[0] != lost.node}
        lost.forgotten = lost.isolated is not None
        return Outcome(Result.DONE)

    def run_release_hook(self, caller: NodeId, action: FreeDisks, finish: Finish) -> Cancel:
        """Run the hook. With the fault `volumes`, it hangs. With `activate-fails`, it fails."""
        machine = self.world.machines[caller]
        cancelled = list[bool]()
        boot = machine.boot

        def finish_hook() -> None:
            if cancelled or not machine.powered or machine.boot != boot:
                return
            if "activate-fails" in machine.hung:
                finish(Outcome(Result.FAILED, "release: exit 1"))
                return
            asked = {(vm.name, node.id) for node, vm in action.held}
            self.held = {name: each for name, each in self.held.items() if (name, each[0]) not in asked}
            finish(Outcome(Result.DONE))

        if "volumes" not in machine.hung or not action.held:
            self.world.heap.after(RELEASE_MS, finish_hook)
        return lambda: cancelled.append(True)
