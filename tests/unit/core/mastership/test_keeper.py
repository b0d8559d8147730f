"""The keeper's deadline, and the wait for the nodes outside the view (safety rule 4)."""

from dataclasses import replace

import pytest

from corolistener.core.mastership import keeper, possible_holders
from corolistener.core.membership.facts import LeaseExpired, NodeLeft
from corolistener.core.model.config import NodeEntry, ProofKind, Serving
from corolistener.core.model.rows import Known, Proven, Rows
from corolistener.core.protocol.actions import Lock, SetDeadline
from corolistener.core.protocol.events import HoldingsFound
from corolistener.core.state import State
from corolistener.ids import Instant
from unit.core.test_invariants import GONE, ME, OTHER, acting_master

NOW, WAIT_MS = Instant(1000), 5130 + 2000


def renewed(s: State, now: int = NOW) -> list[int]:
    keeper.renew_deadline(s, Instant(now))
    return [action.at for action in s.out.take_actions() if isinstance(action, SetDeadline)]


def test_the_deadline_lies_between_the_daemons_kill_and_the_end_of_the_grace() -> None:
    s = acting_master().state
    assert renewed(s) == [5000 + 1750]
    assert renewed(s) == [], "an unchanged deadline is not written again"
    s.lease.ends = Instant(5500)
    assert renewed(s) == [5500 + 1750]


def test_the_deadline_stays_without_a_lease_and_goes_with_the_last_duty() -> None:
    s = acting_master().state
    renewed(s)
    s.role.acting, s.lease.ends, s.duties.service.had, s.duties.address.had = False, None, True, True
    assert renewed(s, 6000) == []
    s.duties.service.had = False
    assert renewed(s, 6100) == []
    s.duties.address.had = False
    assert renewed(s, 6200) == [0]


def test_a_new_lease_does_not_prolong_a_service_that_must_be_killed() -> None:
    s = acting_master().state
    renewed(s)
    s.role.acting, s.duties.service.had, s.role.kill_at, s.lease.ends = False, None, Instant(6500), Instant(11_000)
    assert renewed(s, 6000) == []


def test_a_restart_gets_its_time_only_when_the_others_know_of_it() -> None:
    s = acting_master().state
    s.config = replace(s.config, serving=Serving(restart_ms=60_000))
    assert renewed(s) == [5000 + 1750]
    s.role.serves_ms = s.config.serving.announced_ms
    assert renewed(s) == [5000 + 59_750]


@pytest.mark.parametrize(
    ("deadline", "now", "inherits"), [(4000, 3999, True), (4000, 4000, False), (0, 1, False), (None, 1, True)]
)
def test_a_new_daemon_inherits_the_right_to_the_service_until_the_deadline(
    deadline: Instant | None, now: int, inherits: bool
) -> None:
    s = acting_master().state
    keeper.on_holdings_found(s, HoldingsFound(locks=(Lock.SERVICE,), deadline=deadline))
    renewed(s, now)
    assert s.holders.sole is inherits


def without_a_node(promotes: bool = False) -> State:
    """Return a new master that lost a slave at 100 ms."""
    s = acting_master().state
    s.config = replace(s.config, serving=Serving(promotes=promotes))
    s.in_force.nodes = tuple(NodeEntry(node) for node in (ME, OTHER, GONE))
    s.fencing.gone[GONE] = Instant(100)
    possible_holders.track_unattended(s, Instant(0))
    return s


@pytest.mark.parametrize("promotes", [False, True])
def test_a_node_that_was_not_master_is_awaited_for_lease_and_grace(promotes: bool) -> None:
    s = without_a_node(promotes)
    assert possible_holders.nodes_that_may_serve(s, Instant(100 + WAIT_MS - 1)) == [GONE]
    assert possible_holders.nodes_that_may_serve(s, Instant(100 + WAIT_MS)) == []


def test_only_time_under_a_lease_counts_and_a_farewell_lasts_as_long_as_the_lease() -> None:
    s = without_a_node()
    possible_holders.on_service_released(s, NodeLeft(GONE), NOW)
    assert possible_holders.nodes_that_may_serve(s, NOW) == []
    possible_holders.on_lease_expired(s, LeaseExpired(), NOW)
    assert possible_holders.nodes_that_may_serve(s, Instant(1 << 40)) == [GONE]
    possible_holders.track_unattended(s, Instant(3000))
    assert possible_holders.service_stopped_at(s, GONE) == 3000 + WAIT_MS


def test_a_master_that_runs_the_service_does_not_wait_for_a_lost_slave() -> None:
    s = without_a_node()
    s.holders.sole = True
    assert possible_holders.nodes_that_may_serve(s, NOW) == []


@pytest.mark.parametrize(
    ("promotes", "proof", "stop_ms", "at"),
    [
        (False, None, 0, 100 + WAIT_MS),
        (True, None, 0, None),
        (True, ProofKind.WATCHDOG, 0, 0),
        (False, ProofKind.AGENT, 60_000, 0),
        (False, ProofKind.WATCHDOG, 60_000, 100 + 5130 + 60_000),
        (False, ProofKind.OPERATOR, 60_000, 100 + 5130 + 60_000),
        (True, ProofKind.WATCHDOG, 60_000, 100 + 5130 + 60_000 + 10_000 + 1000),
    ],
)
def test_the_wait_for_a_former_master(promotes: bool, proof: ProofKind | None, stop_ms: int, at: int | None) -> None:
    s = without_a_node(promotes)
    s.replica.ledger.apply_rows(Rows(known=(Known(GONE, "boot", 5130, 2000, 10_000, stop_ms=stop_ms),)))
    s.replica.ledger.apply_rows(Rows(proven=(Proven(GONE, "boot", proof),) if proof is not None else ()))
    s.holders.possible.add(GONE)
    possible_holders.track_unattended(s, NOW)
    assert possible_holders.service_stopped_at(s, GONE) == at
