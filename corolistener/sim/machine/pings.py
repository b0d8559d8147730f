"""The pings of the VM witness. The VMs have their own network, which stays up when the ring is cut."""

from collections.abc import Collection

from corolistener.core.model.addresses import ALIVE, SILENT, UNKNOWN
from corolistener.core.protocol.actions import PingVms
from corolistener.core.protocol.events import Outcome, Result
from corolistener.engine.ports import Finish
from corolistener.ids import NodeId, VmName
from corolistener.sim.heap import Heap
from corolistener.sim.machine.executions import Executions
from corolistener.sim.machine.instances import original_name_of

PING_MS = 750


class Pings:
    """A VM answers while it executes. `echoes`: the VMs whose address another machine answers for."""

    def __init__(self, heap: Heap, executions: Executions) -> None:
        self.heap = heap
        self.executions = executions
        self.echoes: set[VmName] = set()
        self.heard: list[tuple[int, NodeId]] = []
        """When a member got an answer, with the lost node that it asked about."""

    def start_pings(self, action: PingVms, faults: Collection[str], finish: Finish) -> None:
        """Ping the VMs. The node's `faults`: `ping` hangs, `ping-fails`, `ping-lost` reaches none, `dns` resolves none."""

        def report_answers() -> None:
            alive = {vm.name for vm in action.vms if self.executions.now.get(original_name_of(vm)) or vm.name in self.echoes}
            signs = {vm.name: ALIVE if vm.name in alive and "ping-lost" not in faults else SILENT for vm in action.vms}
            if "ping-fails" in faults:
                finish(Outcome(Result.FAILED, "fping cannot be run"))
            elif "dns" in faults:
                finish(Outcome(Result.DONE, facts=tuple((name, UNKNOWN) for name in signs)))
            else:
                if ALIVE in signs.values():
                    self.heard += [(self.heap.now, action.node)]
                finish(Outcome(Result.DONE, facts=tuple(signs.items())))

        if "ping" not in faults:
            self.heap.after(PING_MS, report_answers)
