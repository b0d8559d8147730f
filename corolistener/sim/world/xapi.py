"""xapi on the simulated hosts: its calls, its health, the state file, and the files in the run directories."""

from dataclasses import replace

from corolistener.core.model.xapi import Checkpoint, HostSlot, Liveset, Pool, PoolState, StateFile, XapiCall
from corolistener.core.protocol.actions import AccessStateFile, CheckXapi, StoreCheckpoint, TicketedAction
from corolistener.core.protocol.events import Outcome, Result, XapiAsked, XapiRecalled
from corolistener.engine.ports import Cancel, Finish
from corolistener.ids import NodeId
from corolistener.sim.world.nodes import Daemon, Nodes

TAKES_MS = (2, 1, 20)
DONE = Outcome(Result.DONE)


class Xapi:
    """xapi on all hosts.

    - `file`: the state file as it is on the device. `cut`: the hosts that cannot reach it.
    - `sick`: the hosts whose xapi fails its check, each with the time since when, and whether a restart helps.
    - `calls`: each request, with its host.
    """

    def __init__(self, world: Nodes) -> None:
        self.world = world
        self.file = StateFile()
        self.pool = Pool("", ())
        self.cut: set[NodeId] = set()
        self.sick: dict[NodeId, tuple[int, bool]] = {}
        self.checkpoints: dict[NodeId, Checkpoint] = {}
        self.livesets: dict[NodeId, Liveset] = {}
        self.calls: dict[int, tuple[NodeId, XapiCall]] = {}

    def initialize_pool(self) -> None:
        """Write a new xhad.conf, with xapi's timeouts and a short health check, and run `ha_set_pool_state init`."""
        generation = f"generation-{int(self.pool.generation.partition('-')[2] or 0) + 1}"
        hosts = tuple((node, f"host-{node}") for node in self.world.machines)
        t = self.world.options.xapi_timeout_ms // 1000 or 10
        self.pool = Pool(generation, hosts, "", "/dev/state", "", t, 2, t, t, t + 15, 70, 70, 5, 5, 1, 5)
        self.file = StateFile(PoolState.INIT, generation)

    def pool_of(self, node: NodeId) -> Pool:
        """Return the content of a host's xhad.conf."""
        return replace(self.pool, local=f"host-{node}")

    def make_call(self, node: NodeId, call: XapiCall) -> None:
        """Run a program of the stack on a host. The answer is in `world.told`."""
        if call is XapiCall.INVALIDATE:
            self.file = replace(self.file, state=PoolState.INVALID)
        elif call is XapiCall.EXCLUDE and node not in self.livesets:
            self._write_host_slot(replace(self.file.slot_of(node), excluded=True))
        self.world.requests += 1
        self.calls[self.world.requests] = node, call
        self.world.post_event(node, XapiAsked(self.world.requests, call, self.pool_of(node)))

    def on_daemon_started(self, daemon: Daemon) -> None:
        daemon.take(XapiRecalled(self.checkpoints.get(daemon.machine.id, Checkpoint())))

    def on_powered_off(self, node: NodeId) -> None:
        for kept in (self.checkpoints, self.livesets, self.sick):
            kept.pop(node, None)

    def begin_action(self, daemon: Daemon, action: TicketedAction, finish: Finish) -> Cancel:
        """Begin an action of the lane kind `xapi`. It has no effect if its daemon ends first."""
        daemon.count_down_to_crash()

        def finish_action() -> None:
            if daemon.alive:
                outcome = self._execute_action(daemon.machine.id, action)
                daemon.run_in_daemon(lambda: finish(outcome))

        self.world.heap.after(self.world.chance.draw_between(*TAKES_MS), finish_action)
        return lambda: None

    def _execute_action(self, node: NodeId, action: TicketedAction) -> Outcome:
        match action:
            case StoreCheckpoint(_, checkpoint, liveset):
                self.checkpoints[node] = checkpoint
                if not checkpoint.present:
                    self.livesets.pop(node, None)
                elif liveset is not None:
                    self.livesets[node] = liveset
            case AccessStateFile() if node in self.cut:
                return Outcome(Result.FAILED, "Input/output error")
            case AccessStateFile(_, pool, slot):
                if slot is not None and pool.generation == self.file.generation:
                    self._write_host_slot(slot)
                return Outcome(Result.DONE, state_file=self.file)
            case CheckXapi(restart=True):
                self.world.tell(node, "restarts xapi")
                if self.sick.get(node, (0, False))[1]:
                    del self.sick[node]
            case _ if node in self.sick:
                return Outcome(Result.FAILED, "no answer")
            case _:
                pass
        return DONE

    def _write_host_slot(self, slot: HostSlot) -> None:
        state = PoolState.ACTIVE if slot.formed and self.file.state is PoolState.INIT else self.file.state
        self.file = replace(self.file, state=state, slots=(*(each for each in self.file.slots if each.node != slot.node), slot))
