"""No request and no question of an operator may break a core, whatever the state of the cluster is.

Random runs make few requests, and rarely in the seconds after a fault. So these tests copy the cores of random runs whenever
they are in a new kind of situation, and try every request on the copy."""

from collections.abc import Iterator

import pytest
from gate import first_in_gate

from corolistener.core import invariants
from corolistener.core.machine import Core
from corolistener.core.placement.inputs import plan_for_loss_or_drain
from corolistener.core.protocol.events import Delivered
from corolistener.core.protocol.messages import RequestForwarded
from corolistener.core.protocol.requests import (
    FenceRequest,
    ForgetRequest,
    MaintenanceRequest,
    MoveRequest,
    OperatorRequest,
    Policy,
    PolicyRequest,
    RestartRequest,
    StartRequest,
    StopRequest,
)
from corolistener.core.state import State
from corolistener.core.status.vms import Selection, build_vms_answer
from corolistener.engine.journal import copy_state
from corolistener.ids import NodeId
from corolistener.sim.runs.seeds import FAULTS_MS, Played, draw_plan
from corolistener.sim.world.world import World

SEEDS = 8
SITUATIONS = 200


def situation_of(s: State, node: NodeId) -> tuple[object, ...]:
    """Return what distinguishes this node from others for a request."""
    group, ledger, peer = s.group, s.replica.ledger, s.group.peers.get(node)
    places = (group.pending, group.ring_nodes, group.members, ledger.known, ledger.proofs, ledger.maintenance)
    return (node == s.me, peer and (peer.disallowed, peer.inventory.complete), *(node in each for each in places))


def requests(s: State) -> Iterator[tuple[object, list[OperatorRequest]]]:
    """Yield all requests about the nodes and VMs of this cluster, grouped by their situation."""
    nodes = {node: situation_of(s, node) for node in (NodeId(0), *(entry.id for entry in s.in_force.nodes))}
    for node, there in nodes.items():
        yield there, [FenceRequest(node), MaintenanceRequest(node, drain=True), MaintenanceRequest(node, on=False)]
    for name, row in s.replica.ledger.placements.items():
        vm = (situation_of(s, row.node), row.on, bool(row.to), bool(row.frozen))
        yield vm, [StopRequest(name), RestartRequest(name), ForgetRequest(name), PolicyRequest(name, Policy(priority=1))]
        for node, there in nodes.items():
            yield (vm, there), [StartRequest(name, node), MoveRequest(name, node), MoveRequest(name, node, live=False)]


def copy_of(core: Core) -> Core:
    made = Core(core.state.config)
    made.state = copy_state(core.state)
    return made


class Operator:
    """The world calls this after each event, as a condition that never becomes true."""

    def __init__(self) -> None:
        self.turns: dict[Core, int] = {}
        self.tried: set[object] = set()

    def __call__(self, world: World) -> None:
        for core in (daemon.pump.core for daemon in world.daemons.values()):
            s = core.state
            if s.role.acting and self.turns.get(core) != core.turns:
                self.turns[core] = core.turns
                for situation, each in requests(s):
                    if (key := (situation, s.replica.committed >= 0, s.replica.proposing)) not in self.tried:
                        self.tried.add(key)
                        for request in each:
                            self.request(copy_of(core), request)
                        self.ask(copy_of(core))

    def request(self, core: Core, request: OperatorRequest) -> None:
        before, now = core.state.mode, core.state.pace.last_step
        invariants.check_invariants(
            core, core.step(Delivered(core.state.me, RequestForwarded(1, request, "test")), now), before, now
        )

    def ask(self, core: Core) -> None:
        s = core.state
        core.status(s.pace.last_step)
        build_vms_answer(s, Selection())
        for entry in s.in_force.nodes:
            plan_for_loss_or_drain(s, {entry.id})
        for name in s.replica.ledger.placements:
            core.reason_not_to_start(name, s.pace.last_step)


@pytest.mark.parametrize("enough", first_in_gate((80, 10**9)), ids=["some situations", "all seeds"])
def test_every_request_in_every_situation(enough: int) -> None:
    operator = Operator()
    for seed in range(SEEDS):
        played = Played(draw_plan(seed, (3, 5), FAULTS_MS, 4))
        played.world.call_when(operator, lambda node: None)
        played.play_to_end()
        if len(operator.tried) > enough:
            break
    assert len(operator.tried) > min(enough, SITUATIONS)
