"""Majorities and where a VM fits, as the checkers compute them: expected by hand, one obstacle at a time."""

import pytest

from corolistener.core.model.config import OnTakeover, Timing
from corolistener.core.model.rows import Ledger, Maintenance, Placed, Rows
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId, VmName
from corolistener.sim.checkers.vms import capacity
from corolistener.sim.faults.votes import VOTES_FAULTS
from corolistener.sim.runs import cluster
from corolistener.sim.world import accounts
from corolistener.sim.world.options import STORAGE, Options, parse_vm, parse_vm_options
from corolistener.sim.world.vms import VmWorld
from corolistener.sim.world.world import World

N1, N2, N3 = NodeId(1), NodeId(2), NodeId(3)


def world_of(*words: str) -> World:
    options = Options(timing=Timing(), on_takeover=OnTakeover.SWAP)
    options.vms = parse_vm_options(words)
    return cluster.build_world((30, 20, 10), options, ("on",) * 3, 1)


def vm_world_of(*words: str) -> VmWorld:
    vm_world = world_of(*words).vm_world
    assert vm_world is not None
    return vm_world


def vm(name: str, *words: str) -> Vm:
    return parse_vm(VmName(name), words)


def taker(vm_world: VmWorld, row: Placed, *others: Placed, ledger: Ledger | None = None) -> NodeId | None:
    """Node 3 is lost."""
    ledger = ledger or Ledger()
    ledger.apply_rows(Rows(placed=(row, *others)))
    return capacity.find_member_with_room(vm_world, {N1, N2}, ledger, row)


def test_a_majority_is_more_than_half_of_all_machines() -> None:
    world = world_of()
    assert accounts.have_majority(world, world.machines)
    assert not accounts.have_majority(world, [min(world.machines)])


def test_majorities_follow_changed_votes() -> None:
    world = world_of()
    initial = world.machines[N3].disk.text
    for node in world.machines:
        world.power_on(node)
    for words in (("n1", "+1"), ("n3", "-1")):
        assert not accounts.have_majority(world, [N1])
        VOTES_FAULTS["votes-changed"].strike(world, N2, words)
        world.pass_time(20_000)
    assert [accounts.current_voters(world).total_votes_of([node]) for node in (N1, N2, N3)] == [2, 1, 0]
    world.machines[N3].disk.text = initial  # two votes behind, so its majorities do not count
    assert accounts.have_majority(world, [N1])
    assert accounts.is_durable(world, [N1], N3)
    assert not accounts.is_durable(world, [N2, N3], N3)


@pytest.mark.parametrize(
    ("options", "lost", "others", "where"),
    [
        (("memory=4G",), "memory=4G", (), N1),
        (("memory=4G",), "memory=5G", (), None),
        (("memory=4G",), "memory=4G", ((N1, "memory=1G"),), N2),
        (("memory=4G",), "memory=4G", ((N1, "memory=1G"), (N2, "memory=1G")), None),
        (("limit=1",), "", ((N1, "memory=1G"),), N2),
        (("limit=1",), "", ((N1, "memory=1G"), (N2, "memory=1G")), None),
        ((), "cpus=256", (), N1),
        ((), "cpus=257", (), None),
        ((), "nodes=n2,n3", (), N2),
        ((), "nodes=n3", (), None),
        ((), "apart=g", ((N1, "apart=g"),), N2),
        ((), "together=g", ((N2, "together=g"),), N2),
        ((), "together=g", ((N1, "together=g"), (N2, "together=g")), N1),
        (("memory=4G",), "together=g memory=2G", ((N3, "together=g memory=2G"), (N1, "memory=1G")), N2),
        (("memory=4G",), "together=g memory=2G", ((N3, "together=g memory=3G"),), None),
        ((), "together=g apart=h", ((N3, "together=g apart=h"),), None),
    ],
)
def test_one_obstacle(
    options: tuple[str, ...], lost: str, others: tuple[tuple[NodeId, str], ...], where: NodeId | None
) -> None:
    rows = [Placed(vm(f"v{number}", *words.split()), node) for number, (node, words) in enumerate(others)]
    assert taker(vm_world_of(*options), Placed(vm("lost", *lost.split()), N3), *rows) == where


def test_a_node_in_maintenance_takes_none() -> None:
    ledger = Ledger()
    ledger.apply_rows(Rows(maintenance=(Maintenance(N1),)))
    assert taker(vm_world_of(), Placed(vm("lost"), N3), ledger=ledger) == N2


def test_storage_that_is_not_reached() -> None:
    vm_world = vm_world_of()
    vm_world.nodes[N1].hypervisor.storages.discard(STORAGE)
    assert taker(vm_world, Placed(vm("lost"), N3)) == N2


def test_a_vm_that_is_shut_down_takes_no_room() -> None:
    off = Placed(vm("off", "memory=4G"), N1, on=False)
    assert taker(vm_world_of("memory=4G"), Placed(vm("lost", "memory=4G"), N3), off) == N1
