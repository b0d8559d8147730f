"""Eviction of a member with outdated instances: only the acting master evicts, and only if that is safe for the cluster."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from corolistener.core.fencing import eviction
from corolistener.core.fencing.evidence import Attempt
from corolistener.core.machine import Core
from corolistener.core.membership.formation import Peer
from corolistener.core.model.config import Cluster, Config, ConfigId, EvictionPolicy, NodeEntry
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.reports import Inventory, Report, VmState
from corolistener.core.model.rows import Maintenance, Panic, Placed, Rows, Version
from corolistener.core.model.view import RingId
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import KillNode
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId, Ticket, VmName

ME, OTHER, BACK, BEGIN = NodeId(1), NodeId(2), NodeId(3), Instant(1000)
NODES, RING = (ME, OTHER, BACK), RingId(8, ME)
A = Vm(VmName("a"), 1024, 1)
STALE = Report(A, VmState.SUSPENDED, 1)


def master(*instances: Report) -> State:
    """Return the master's state in a three-node cluster. VM `a` is placed on node 2; node 3 has rejoined with `instances`."""
    file = ConfigId(1, "sha")
    s = Core(Config(ME, "boot", "run-1", Cluster(file, "VMmanager", ()))).state
    s.group.ring, s.group.ring_nodes, s.group.members, s.group.joined = RING, NODES, NODES, True
    for node in NODES:
        s.group.peers[node] = Peer(f"boot-{node}", f"run-{node}", file, disallowed=node == BACK)
    s.group.peers[BACK] = replace(s.group.peers[BACK], inventory=Inventory(instances or (STALE,), complete=True))
    s.quorum = Quorum(RING, True, 2, dict.fromkeys(NODES, 1), expected=3)
    s.replica.version, s.replica.open, s.replica.committed = Version(8, 0, 7, "run-1"), True, 7
    s.replica.ledger.apply_rows(Rows(placed=(Placed(A, OTHER, 2),)))
    s.role.acting, s.elected.master, s.lease.ends = True, ME, Instant(10**9)
    return s


def ended(s: State, now: Instant) -> list[NodeId]:
    eviction.evict_overdue_member(s, now)
    return [action.node for action in s.out.take_actions() if isinstance(action, KillNode)]


def late(s: State) -> Instant:
    return Instant(BEGIN + s.config.timing.reconcile_ms)


def test_it_has_its_time_and_then_the_same_time_again() -> None:
    s = master()
    assert ended(s, BEGIN) == []
    assert eviction.cleanup_deadlines(s) == [late(s)]
    assert ended(s, Instant(late(s) - 1)) == []
    assert ended(s, late(s)) == [BACK]
    assert ended(s, Instant(late(s) + 1)) == []
    assert eviction.cleanup_deadlines(s) == [late(s) + s.config.timing.reconcile_ms]


@pytest.mark.parametrize(("other", "may"), [(BACK - 1, True), (BACK + 1, False)])
def test_of_two_nodes_only_the_higher_id_is_removed(other: NodeId, may: bool) -> None:
    s = master()
    s.in_force.nodes = tuple(NodeEntry(node, "", "", 0, None) for node in (other, BACK))
    assert eviction.may_be_evicted(s, BACK) is may


def test_a_line_that_is_formed_anew_gives_it_no_more_time_and_another_master_does() -> None:
    s = master()
    ended(s, BEGIN)
    s.group.open = True
    assert ended(s, late(s)) == []
    s.group.open = False
    assert ended(s, late(s)) == [BACK]
    s = master()
    ended(s, BEGIN)
    s.role.acting = False
    ended(s, Instant(BEGIN + 1))
    s.role.acting = True
    assert ended(s, late(s)) == []


def _excused(s: State) -> None:
    s.replica.ledger.apply_rows(Rows(maintenance=(Maintenance(BACK, False, "ops"),)))


def _being_fenced(s: State) -> None:
    s.fencing.attempts[BACK] = Attempt("boot-3", Ticket(7))


def _held(s: State) -> None:
    s.config = replace(s.config, vms=replace(s.config.vms, disallowed=EvictionPolicy.HOLD))


def _needed(s: State) -> None:
    s.quorum.votes = {ME: 1, OTHER: 0, BACK: 1}


def _panic(s: State) -> None:
    s.replica.ledger.apply_rows(Rows(panic=Panic("drill", "now")))


def _admitted(s: State) -> None:
    s.group.peers[BACK] = replace(s.group.peers[BACK], disallowed=False)


def _unstable(s: State) -> None:
    s.replica.committed = -1


def _gone(s: State) -> None:
    s.group.members = (ME, OTHER)


def _moved_there(s: State) -> None:
    s.replica.ledger.apply_rows(Rows(placed=(Placed(A, BACK, 3),)))


@pytest.mark.parametrize("change", [_excused, _being_fenced, _held, _needed, _panic, _admitted, _unstable, _gone, _moved_there])
def test_it_stays(change: Callable[[State], None]) -> None:
    s = master()
    ended(s, BEGIN)
    change(s)
    assert ended(s, late(s)) == []


@pytest.mark.parametrize(
    ("instances", "ends"),
    [
        ((STALE,), True),
        ((replace(STALE, state=VmState.RUNNING),), True),
        ((replace(STALE, state=None),), True),
        ((replace(STALE, rogue=True, state=VmState.RUNNING),), True),
        ((replace(STALE, rogue=True),), False),
        ((Report(Vm(VmName("unknown"), 1024, 1), VmState.RUNNING, 0),), False),
    ],
)
def test_what_counts_as_outdated(instances: tuple[Report, ...], ends: bool) -> None:
    s = master(*instances)
    ended(s, BEGIN)
    assert ended(s, late(s)) == [BACK] * ends


@pytest.mark.parametrize(("generation", "evicted"), [(0, []), (1, [BACK])])
def test_another_vm_of_the_same_name_counts_only_if_the_cluster_started_it(generation: int, evicted: list[NodeId]) -> None:
    s = master(Report(replace(A, uuid="other"), VmState.RUNNING, generation))
    s.replica.ledger.apply_rows(Rows(placed=(Placed(replace(A, uuid="ours"), OTHER, 2),)))
    assert ended(s, BEGIN) + ended(s, late(s)) == evicted
