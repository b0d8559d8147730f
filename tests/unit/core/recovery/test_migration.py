"""Tests how a VM move ends: with up-to-date reports from both nodes, or with a proof (docs/internals/moves.md, "Moves")."""

from dataclasses import replace

import pytest

from corolistener.core.ledger import member_reports
from corolistener.core.machine import Core
from corolistener.core.membership.formation import Peer
from corolistener.core.model.config import Cluster, Config, ConfigId
from corolistener.core.model.reports import Inventory, Report, Trouble, VmState
from corolistener.core.model.rows import Placed, Rows, Version
from corolistener.core.model.view import RingId
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.recovery import migration, start_failures
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId, VmName

HERE, SOURCE, TARGET, NOW = NodeId(1), NodeId(2), NodeId(3), Instant(1000)
NODES = (HERE, SOURCE, TARGET)
VERSION = Version(8, 0, 7, "run-1")
A = Vm(VmName("a"), 1024, 1)
ROW = Placed(A, SOURCE, 4, TARGET)
RUNNING, SUSPENDED = VmState.RUNNING, VmState.SUSPENDED


def line(row: Placed, **inventories: Inventory) -> State:
    """Return the state of a three-node view. The VM's row changed at index 6, and all nodes have reported since that change."""
    file = ConfigId(1, "sha")
    s = Core(Config(HERE, "boot", "run-1", Cluster(file, "VMmanager", ()))).state
    s.group.ring, s.group.ring_nodes, s.group.members, s.group.joined = RingId(8, HERE), NODES, NODES, True
    said = {SOURCE: inventories.get("source", has()), TARGET: inventories.get("target", has())}
    for node in NODES:
        peer = Peer(f"boot-{node}", f"run-{node}", file, capacity=Capacity(node, 4096, 4))
        s.group.peers[node] = replace(peer, inventory=said.get(node, has()))
    s.replica.version, s.replica.open = VERSION, True
    s.replica.ledger.apply_rows(Rows(placed=(row,)))
    s.replica.changed[A.name] = 6
    return s


def has(*reports: Report, at: Version = VERSION, **others: object) -> Inventory:
    return replace(Inventory(reports, complete=True, at=at), **others)  # type: ignore[arg-type]


def instance(state: VmState | None, generation: int = 4, stuck: str = "") -> Report:
    return Report(A, state, generation, stuck=stuck)


def outcome(s: State, lost: set[NodeId] | None = None, now: Instant = NOW) -> Placed | None:
    return migration.conclude_moves(s, lost or set(), now).get(A.name)


LATE = Instant(NOW + migration.IN_TRANSIT_MS)
ASKED = replace(ROW, asked=True)
THERE, THERE_ANEW = replace(ROW, node=TARGET, to=NodeId(0)), replace(ROW, node=TARGET, to=NodeId(0), generation=5)
BACK, BACK_ANEW = replace(ROW, to=NodeId(0)), replace(ROW, to=NodeId(0), generation=5)


@pytest.mark.parametrize(
    ("source", "target", "lost", "soon", "late"),
    [
        (has(), has(instance(RUNNING)), set(), THERE, THERE),
        (has(), has(instance(SUSPENDED)), set(), None, THERE_ANEW),
        (has(), has(instance(None)), set(), None, None),
        (has(), has(), set(), None, THERE_ANEW),
        (has(ended=(A.name,)), has(), set(), None, replace(BACK, on=False)),
        (has(ended=(A.name,)), has(instance(SUSPENDED)), set(), None, replace(THERE_ANEW, on=False)),
        (has(instance(RUNNING, stuck="refused")), has(), set(), None, BACK),
        (has(instance(RUNNING, stuck="refused")), has(instance(SUSPENDED)), set(), None, None),
        (has(instance(SUSPENDED, stuck="it is suspended")), has(), set(), None, BACK_ANEW),
        (has(instance(None, stuck="refused")), has(), set(), None, None),
        (has(), has(), {TARGET}, BACK_ANEW, BACK_ANEW),
        (has(), has(), {SOURCE}, None, BACK),
        (has(), has(instance(RUNNING)), {SOURCE}, THERE, THERE),
        (has(), has(instance(SUSPENDED)), {SOURCE}, None, THERE_ANEW),
        (has(), has(replace(instance(SUSPENDED), pause="busy")), {SOURCE}, THERE_ANEW, THERE_ANEW),
    ],
)
def test_a_live_move(source: Inventory, target: Inventory, lost: set[NodeId], soon: Placed | None, late: Placed | None) -> None:
    s = line(ASKED, source=source, target=target)
    assert outcome(s, lost) == soon
    assert outcome(s, lost, LATE) == late


@pytest.mark.parametrize(("target", "lost"), [(has(instance(SUSPENDED)), set()), (has(), set()), (has(), {TARGET})])
def test_a_migration_in_flight_goes_on_and_voids_the_wait_of_an_earlier_attempt(target: Inventory, lost: set[NodeId]) -> None:
    assert outcome(line(ROW, source=has(instance(RUNNING)), target=target), lost, LATE) is None
    s = line(ASKED, source=has(instance(RUNNING)), target=target)
    s.planning.in_transit_since[A.name] = NOW
    assert outcome(s, lost, LATE) == ROW
    assert not s.planning.in_transit_since


@pytest.mark.parametrize(
    ("source", "lost"),
    [
        (has(), set()),
        (has(), {SOURCE}),
        (has(instance(RUNNING, stuck="refused")), set()),
        (has(instance(SUSPENDED, stuck="x")), set()),
    ],
)
def test_that_nothing_came_is_believed_only_when_it_is_said_after_the_end(source: Inventory, lost: set[NodeId]) -> None:
    """The source node migrates the VM, so the target may have reported "no instance" before the instance arrived."""
    s = line(ROW, source=source)
    s.planning.in_transit_since[A.name] = Instant(0)
    assert outcome(s, lost, LATE) == ASKED
    assert A.name not in s.planning.in_transit_since, "the wait for late hypervisor reports starts again"
    assert outcome(line(ASKED, source=source, target=has(at=replace(VERSION, index=0))), lost, LATE) is None


@pytest.mark.parametrize(
    ("source", "target", "lost", "ended"),
    [
        (has(), has(), set(), replace(THERE_ANEW, live=True)),
        (has(instance(RUNNING)), has(), set(), None),
        (has(instance(RUNNING)), has(), {TARGET}, BACK),
    ],
)
def test_a_move_that_is_not_live(source: Inventory, target: Inventory, lost: set[NodeId], ended: Placed | None) -> None:
    assert outcome(line(replace(ROW, live=False), source=source, target=target), lost) == ended


@pytest.mark.parametrize(
    "at",
    [Version(), replace(VERSION, index=5), replace(VERSION, seq=4), replace(VERSION, term=1), replace(VERSION, opener="x")],
)
def test_a_word_that_does_not_know_the_row_counts_for_nothing(at: Version) -> None:
    assert member_reports.has_released_vm(line(ROW), ROW, SOURCE)
    assert not member_reports.has_released_vm(line(ROW, source=has(at=at)), ROW, SOURCE)


def test_a_word_counts_from_an_admitted_member_that_sees_everything() -> None:
    assert not member_reports.has_released_vm(line(ROW, source=has(complete=False)), ROW, SOURCE)
    assert not member_reports.has_released_vm(line(ROW, source=has(instance(None))), ROW, SOURCE)
    s = line(ROW)
    s.group.peers[SOURCE] = replace(s.group.peers[SOURCE], disallowed=True)
    assert not member_reports.has_released_vm(s, ROW, SOURCE)
    s = line(ROW)
    s.group.members = (HERE, TARGET)
    assert not member_reports.has_released_vm(s, ROW, SOURCE)
    s = line(ROW)
    s.replica.open = False
    assert not member_reports.has_released_vm(s, ROW, SOURCE)
    assert not member_reports.has_released_vm(line(ROW), ROW, NodeId(9))


def test_giving_up_is_a_promise_for_one_generation_by_the_node_of_the_placement() -> None:
    row = replace(ROW, to=NodeId(0))
    for generation, promised in ((4, True), (3, False), (0, False)):
        s = line(row, source=has(troubles=(Trouble(A.name, "it crashed", generation),)))
        assert member_reports.has_released_vm(s, row, SOURCE) is promised
        assert list(start_failures.relocate_failing_vm(s, NOW)) == [A.name] * promised
    s = line(row, target=has(troubles=(Trouble(A.name, "it crashed", 4),)))
    assert not member_reports.has_released_vm(s, row, TARGET)
    assert start_failures.relocate_failing_vm(s, NOW) == {}


def test_what_is_shut_down_is_released_by_who_has_none() -> None:
    row = replace(ROW, to=NodeId(0), on=False)
    assert member_reports.has_released_vm(line(row), row, SOURCE)
    assert not member_reports.has_released_vm(line(row, source=has(instance(SUSPENDED))), row, SOURCE)


def test_nothing_is_decided_about_a_frozen_vm_that_moves() -> None:
    assert outcome(line(replace(ROW, frozen="runs twice"), target=has(instance(RUNNING)))) is None


def test_a_vm_may_be_on_its_way_to_the_target_alone() -> None:
    s = line(ROW)
    assert [node for node in NODES if member_reports.has_incoming_vm(s, node)] == [TARGET]


def test_waiting_begins_anew_with_every_move() -> None:
    s = line(ASKED)
    assert outcome(s) is None
    s.replica.ledger.apply_rows(Rows(placed=(replace(ROW, to=NodeId(0)),)))
    assert migration.conclude_moves(s, set(), LATE) == {}
    s.replica.ledger.apply_rows(Rows(placed=(ASKED,)))
    assert outcome(s, now=LATE) is None
    assert migration.recheck_times(s) == [Instant(LATE + migration.IN_TRANSIT_MS)]
