"""Changes of inventories, definitions that travel together, and batches of passes (safety rule 40)."""

from functools import partial
from itertools import pairwise

import pytest
from bench import swarm
from gate import first_in_gate

from corolistener.core import pass_gate, steps
from corolistener.core.membership import scope
from corolistener.core.membership.group import Group
from corolistener.core.model.reports import MISSED, Inventory, InventoryChange
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import DefinitionSeen, Delivered, Departure
from corolistener.core.protocol.messages import Definitions, Hello
from corolistener.core.vms import failures, inventory
from corolistener.ids import NodeId, VmName
from corolistener.sim.checkers.agreement import AgreementChecker
from corolistener.sim.runs import seeds
from corolistener.sim.world.options import GIB, STORAGE
from corolistener.sim.world.world import World

from .runs import passes, passes_aimed

N1, N2, N3 = NodeId(1), NodeId(2), NodeId(3)


def crowded(vms: int = 30) -> World:
    made = swarm.booted(3)
    swarm.adopt(made, vms)
    return made


def state(made: World, node: NodeId):
    return made.daemons[node].pump.core.state


def assert_all_know_all(made: World) -> None:
    for node in made.daemons:
        for other in made.daemons:
            assert state(made, node).group.peers[other].inventory == state(made, other).instances.told


def create(made: World, name: str, node: NodeId) -> None:
    made.vm_world.create_vm_by_hand(Vm(VmName(name), GIB, storages=frozenset({STORAGE})), node)


def miss(made: World, node: NodeId, hellos: int = 0) -> list[Inventory]:
    """Keep one change of n2 from the node. Return a list that gets the node's view of n2 after each later change.

    With `hellos`, also hold back the other Hellos of one state exchange, until the next change has come.
    The nodes then disagree, as they must. So the caller checks their agreement at the end.
    """
    made.checker.rules[:] = [each for each in made.checker.rules if not isinstance(each, AgreementChecker)]
    core, seen, missed, held = made.daemons[node].pump.core, list[Inventory](), [], []
    step = core.step

    def lossy(event, now):
        message = event.message if isinstance(event, Delivered) else None
        if isinstance(message, Hello) and event.sender != N2 and len(held) < hellos:
            held.append(event)
            return []
        if not (isinstance(message, InventoryChange) and event.sender == N2):
            return step(event, now)
        if not missed:
            missed.append(event)
            return []
        actions = step(event, now)
        seen.append(core.state.group.inventory_of(N2))
        return actions + [action for each in held if len(seen) == 1 for action in step(each, now)]

    core.step = lossy
    return seen


@pytest.mark.parametrize("node", [N1, N3], ids=["master", "member"])
def test_a_member_that_misses_a_change_notices_it_and_gets_whole_inventories(node: NodeId) -> None:
    made = crowded()
    seen = miss(made, node)
    made.vm_world.shut_down_by_hand(VmName("v1"))
    create(made, "new", N2)
    made.pass_time(3000)
    assert (seen[0].complete, seen[0].number) == (False, MISSED)
    assert_all_know_all(made)
    rows = made.vm_world.newest().placements
    assert (rows["v1"].on, rows["new"].node) == (False, N2)


def test_a_change_that_is_missed_during_a_state_exchange_causes_another() -> None:
    made = crowded()
    made.pass_time(4000)
    seen = miss(made, N3, hellos=1)
    made.daemons[N2].pump.core.state.out.hello = True
    made.pass_time(600)
    create(made, "new", N2)
    made.pass_time(1500)
    assert seen[0].number == MISSED
    assert_all_know_all(made)


@pytest.mark.long
def test_a_restarted_daemon_gets_whole_inventories_and_changes_go_on() -> None:
    made = crowded()
    create(made, "during", N2)
    made.daemon_ends(N3, Departure.PROCDOWN)
    made.pass_time(20)
    made.start_daemon(N3)
    made.pass_time(1000)
    made.sent.clear()
    swarm.adopt(made, 3)
    assert InventoryChange in made.sent
    assert_all_know_all(made)


@pytest.mark.long
def test_many_vms_are_reported_by_changes_and_defined_in_batches() -> None:
    made = crowded(30)
    for number in range(40):
        create(made, f"late{number}", N2)
    made.pass_time(3000)
    assert {InventoryChange, Definitions} <= made.sent.keys()
    assert_all_know_all(made)


def test_a_second_instance_does_not_wait_for_a_batch() -> None:
    made = crowded(3)
    s = state(made, N3)
    s.pace.allowed_at = made.clock(N3) + 2000
    create(made, "new", N3)
    made.pass_time(100)
    assert "new" in s.instances.vms
    assert "new" not in s.instances.told.by_name
    made.vm_world.start_vm_by_hand(VmName("v0"), N3)
    made.pass_time(100)
    assert s.instances.vms["v0"].rogue


def test_shared_passes_are_few_and_never_far_apart(monkeypatch):
    made = crowded(3)
    monkeypatch.setattr(pass_gate, "VMS_PER_MS", 0.01)
    s = state(made, N3)
    passes = []
    usual = steps.run_pass

    def counted(of, now):
        if of is s:
            passes.append(now)
        usual(of, now)

    monkeypatch.setattr(steps, "run_pass", counted)
    for _ in range(200):
        made.post_event(N3, DefinitionSeen(VmName("other"), "", 0))
        made.pass_time(5)
    assert len(passes) <= scope.FREE_PASSES + 1000 // pass_gate.INTERVAL_MOST_MS + 2
    assert max(later - earlier for earlier, later in pairwise(passes)) <= 50


def test_only_a_large_adoption_has_fewer_passes():
    made = crowded(3)
    s = state(made, N2)
    for number in range(2 * pass_gate.ADOPTIONS_FEW):
        create(made, f"late{number}", N2)
    intervals = set()
    for _ in range(400):
        made.pass_time(10)
        intervals.add(pass_gate.pass_interval_ms(s))
    assert pass_gate.ADOPTION_INTERVAL_MS in intervals
    assert pass_gate.pass_interval_ms(s) <= pass_gate.INTERVAL_MOST_MS
    assert {each.generation for each in s.instances.vms.values()} == {1}


def test_a_large_adoption_writes_each_label_once_although_the_reports_are_late():
    made = crowded(3)
    s = state(made, N2)
    made.vm_world.nodes[N2].hypervisor.lag_ms = 2000
    for number in range(2 * pass_gate.ADOPTIONS_FEW):
        create(made, f"late{number}", N2)
    writes = set()
    for _ in range(140):
        made.pass_time(50)
        writes |= {each.failures.marks for each in s.instances.vms.values()}
    assert writes == {0, 1}
    assert {each.generation for each in s.instances.vms.values()} == {1}


@pytest.mark.parametrize("counter", ["attempts", "marks"])
def test_instances_whose_labels_fail_are_no_adoption(counter):
    s = state(crowded(3 * (pass_gate.ADOPTIONS_FEW + 1)), N2)
    for instance in s.instances.vms.values():
        instance.generation = 0
    assert pass_gate.pass_interval_ms(s) == pass_gate.ADOPTION_INTERVAL_MS
    for instance in s.instances.vms.values():
        setattr(instance.failures, counter, failures.LABELS_MOST)
    assert pass_gate.pass_interval_ms(s) <= pass_gate.INTERVAL_MOST_MS


@pytest.mark.long
def test_a_node_that_was_away_asks_for_many_definitions_without_pauses() -> None:
    made = swarm.booted(3)
    made.power_off(N3)
    made.pass_time(6000)
    for number in range(130):
        made.heap.after(number, partial(create, made, f"v{number}", NodeId(1 + number % 2)))
    made.pass_time(4000)
    made.power_on(N3)
    made.pass_time(5000)
    assert len(made.machines[N3].memory.definitions) == 130


@pytest.mark.long
def test_a_node_that_dies_in_a_burst_loses_no_adopted_vm() -> None:
    made = crowded(45)
    for number in range(30):
        made.heap.after(100 * number, partial(create, made, f"late{number}", N2))
    made.heap.after(500, partial(made.power_off, N1))
    made.pass_time(4000)
    seeds.run_until_settled(made, absent=[N1])
    assert sum(1 for where in made.vm_world.executions.now.values() if where) == 75


@pytest.fixture
def eager(monkeypatch: pytest.MonkeyPatch):
    """Make the smallest cluster send changes and batch its passes, and compare every result of a change with the original."""
    monkeypatch.setattr(inventory, "WHOLE_MOST", -1)
    monkeypatch.setattr(scope, "FREE_PASSES", 0)
    monkeypatch.setattr(pass_gate, "pass_interval_ms", lambda s: pass_gate.INTERVAL_MOST_MS)
    send, inventoried, originals, wrong, compared = inventory.send_whole_or_change, Group.record_inventory, {}, [], []

    def sending(s, said):
        s.instances.numbered = len(originals)  # unique among all processes
        send(s, said)
        originals[s.instances.told.number] = s.instances.told

    def receiving(group, sender, got):
        if got.number > 0:
            compared.append(got.number)
            original = originals[got.number]
            wrong.extend([got] * ((got, got.at) != (original, original.at)))
        inventoried(group, sender, got)

    monkeypatch.setattr(inventory, "send_whole_or_change", sending)
    monkeypatch.setattr(Group, "record_inventory", receiving)
    yield
    assert compared
    assert not wrong


@pytest.mark.parametrize("aim", ["adoption", "migration", "restart"])
@pytest.mark.parametrize("seed", first_in_gate(range(3)))
def test_aimed_runs(aim: str, seed: int, eager: None) -> None:
    passes_aimed(aim, seed)


@pytest.mark.long
@pytest.mark.parametrize("seeds_", [[1], pytest.param([0, *range(2, 6)], marks=pytest.mark.long)], ids=["few", "many"])
def test_random_runs(seeds_: list[int], eager: None) -> None:
    for seed in seeds_:
        passes(seed, vms=8)
