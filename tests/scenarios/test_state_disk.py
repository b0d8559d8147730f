"""A state disk that is full or read-only, in every kind of cluster and with every kind of fencing (safety rule 44)."""

from itertools import product
from typing import NamedTuple

import pytest

from corolistener.core.ledger import sync
from corolistener.core.status import failover, vms
from corolistener.ids import NodeId, VmName
from corolistener.sim.runs.script import Teller

KINDS = {
    "three": "nodes 3",
    "two_node": "nodes 2 two_node",
    "device": "nodes 2 device=1",
    "disk": "nodes 2 device=1 disk arbiter lease_ms=7130",
}
FENCING = {"agents": "agents watchdog=off", "watchdogs": "", "both": "agents"}
QUICK = {("device", "watchdogs", 2), ("disk", "both", 1)}
"""The gate runs these. The stories in state-disk have the other kinds."""


class Setup(NamedTuple):
    kind: str
    fencing: str
    sick: int


SETUPS = [
    pytest.param(Setup(*each), id="-".join(map(str, each)), marks=() if each in QUICK else pytest.mark.long)
    for each in product(KINDS, FENCING, (1, 2))
    if each[:2] != ("two_node", "watchdogs")  # such a pair has no proof
]
PAIRS = [each for each in SETUPS if each.values[0].kind != "three"]


class Scene:
    """A cluster with the VM `own` on the node `sick`, and the VM `web` on the node `well`."""

    def __init__(self, setup: Setup) -> None:
        self.teller, self.pair = Teller(), setup.kind != "three"
        self.sick, self.well = NodeId(setup.sick), NodeId(3 - setup.sick)
        self.play(KINDS[setup.kind], f"vms {FENCING[setup.fencing]} locks boots=never", "boot", "advance 4s")
        self.play("vm create own on SICK", "vm create web on WELL", "advance 6s")

    def play(self, *commands: str) -> str:
        named = [each.replace("SICK", f"n{self.sick}").replace("WELL", f"n{self.well}") for each in commands]
        return "\n".join(self.teller.play(named, 1))

    def runs(self, name: str) -> list[NodeId]:
        assert self.teller.w.vm_world is not None
        return list(self.teller.w.vm_world.executions.now.get(VmName(name), ()))

    def out_of_sync(self) -> frozenset[NodeId]:
        return sync.nodes_in_state(self.teller.w.daemons[self.well].pump.core.state.replica.ledger, sync.OUT, sync.RETURNING)

    def gaps(self, lost: NodeId) -> list[failover.Gap]:
        return failover.gaps_after_loss(self.teller.w.daemons[self.well].pump.core.state, frozenset({lost}))


@pytest.fixture(params=SETUPS)
def scene(request: pytest.FixtureRequest) -> Scene:
    return Scene(request.param)


@pytest.mark.long
def test_the_others_go_on_and_the_node_counts_again_after_the_repair(scene: Scene) -> None:
    said = scene.play("memory SICK full", "advance 3s", "daemon-kill WELL", "advance 1s", "daemon-start WELL", "advance 3s")
    said += scene.play("vm crash web on WELL", "advance 5s", "daemon-kill SICK", "daemon-start SICK", "advance 15s")
    assert (scene.runs("web"), scene.runs("own")) == ([scene.well], [scene.sick])
    assert f"state-disk-failed node={scene.sick}" in said
    assert "StopVm(own" not in said
    assert "Fence(" not in said
    assert scene.gaps(scene.well)
    assert not scene.gaps(scene.sick)
    scene.play("memory SICK room", "advance 20s")
    assert not scene.out_of_sync()
    scene.play("advance 15s")  # the node can be master again 30 s after the repair
    assert not scene.gaps(scene.well)
    scene.play("kill WELL", "advance 45s")
    assert scene.runs("web")


@pytest.mark.parametrize("loss", ["kill SICK", "cut SICK", "daemon-stop SICK"])
def test_the_others_take_the_vms_of_the_node(scene: Scene, loss: str) -> None:
    said = scene.play("fault read-only SICK", "advance 11s", loss, "advance 45s")
    assert scene.runs("own") not in ([], [scene.sick])
    assert scene.runs("web") == [scene.well]
    assert "StopVm(web" not in said


def test_a_ledger_on_its_reserve_still_commits(scene: Scene) -> None:
    scene.play("memory SICK reserve", "advance 10s")
    assert not scene.out_of_sync()
    assert scene.gaps(scene.well) == [{"why": "state-disk", "nodes": [scene.sick]}]
    scene.play("kill WELL", "advance 45s")
    assert scene.runs("web") == [scene.sick if scene.pair else 3]


@pytest.mark.long
@pytest.mark.parametrize(
    "restart", [("daemon-kill SICK", "daemon-start SICK"), ("kill SICK", "power SICK")], ids=["daemon", "boot"]
)
@pytest.mark.parametrize("scene", PAIRS, indirect=True)
def test_the_old_ledger_never_goes_on_alone(scene: Scene, restart: tuple[str, str]) -> None:
    """The node's disk says that it is in sync, and lacks the VM `new`."""
    scene.play("memory SICK full", "vm create new on WELL", "advance 5s")
    assert scene.out_of_sync() == {scene.sick}
    said = scene.play("kill WELL", restart[0], "memory SICK room", restart[1], "advance 100s")
    assert "ledger-alone" not in said
    assert "Fence(" not in said
    scene.play("power WELL", "advance 30s")
    assert all(map(scene.runs, ("own", "web", "new")))


def test_no_node_gives_up_its_rights_if_all_disks_fail(scene: Scene) -> None:
    nodes = [f"n{node}" for node in scene.teller.w.machines]
    said = scene.play(*(f"memory {node} full" for node in nodes), "advance 20s", "vm crash web on WELL", "advance 5s")
    assert (scene.runs("web"), scene.runs("own")) == ([scene.well], [scene.sick])
    assert "StopService" not in said
    said += scene.play("daemon-kill WELL", "daemon-start WELL", "advance 20s")
    assert (scene.runs("web"), scene.runs("own")) == ([scene.well], [scene.sick])
    assert "NoteAbstention" not in said
    assert "SuspendVm" not in said


def test_a_vm_that_waits_for_a_commit_names_the_disk() -> None:
    scene = Scene(Setup("three", "agents", 2))
    scene.play("vm create far on n3", "advance 1s", "fault read-only SICK", "advance 3s")
    assert scene.gaps(NodeId(3)) == [{"why": "state-disk", "nodes": [scene.sick]}]
    scene.play("kill n3", "advance 20s")
    state = scene.teller.w.daemons[scene.well].pump.core.state
    (far,) = vms.build_vms_answer(state, vms.Selection(frozenset({VmName("far")})))["vms"]
    assert not scene.runs("far")
    assert far["advice"] == "n2 cannot write to its disk (read-only file system)"
