"""How long the service may run without a lease, and which nodes the other members wait for."""

from dataclasses import replace

from corolistener.core.mastership import ability, mastership, service_limits
from corolistener.core.mastership.election import Candidate, elect_master, has_eligible_replica
from corolistener.core.membership.formation import NOWHERE
from corolistener.core.membership.group import Group
from corolistener.core.model.config import ConfigId, NodeEntry, Timing
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.model.rows import Known, Rows
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.protocol.actions import KillService, Multicast, StopService
from corolistener.core.protocol.events import Probed
from corolistener.core.protocol.messages import Able, Hello
from corolistener.ids import Instant, NodeId
from unit.core.test_invariants import acting_master

TIMING, FILE = Timing(), ConfigId(1, "a")
N1, N2, N3 = NodeId(1), NodeId(2), NodeId(3)


def known(stop_ms: int = 0) -> Known:
    return Known(N2, "boot", 5130, 2000, stop_ms=stop_ms)


def test_a_kill_is_over_before_the_others_start() -> None:
    assert TIMING.orderly_ms == 1500
    assert Timing(grace_ms=400).orderly_ms == 300
    assert Timing(grace_ms=0).orderly_ms == 0
    assert service_limits.may_last_ms(known()) == 2000
    assert service_limits.may_last_ms(known(15_000)) == 15_000


def test_the_bound_counts_from_the_end_of_the_lease_however_late_that_is_noticed() -> None:
    s = acting_master().state
    s.role.acting, s.duties.service.had = False, True
    s.lease.ended_at = Instant(10_000)
    service_limits.set_kill_deadline(s, planned=False, now=Instant(13_000))
    assert s.role.kill_at == 10_000 + 1500
    assert service_limits.is_stop_overdue(s, Instant(13_000))


def test_a_right_that_was_given_up_before_its_end_counts_from_now() -> None:
    s = acting_master().state
    s.role.acting, s.duties.service.had = False, True
    s.lease.ended_at = Instant(10_000)
    service_limits.set_kill_deadline(s, planned=False, now=Instant(7_000))
    assert s.role.kill_at == 7_000 + 1500


def test_a_handover_has_longer_until_the_lease_ends() -> None:
    s = acting_master().state
    s.role.acting, s.duties.service.had = False, True
    service_limits.set_kill_deadline(s, planned=True, now=Instant(1_000))
    assert s.role.kill_at == 61_000
    s.lease.ended_at = Instant(4_000)
    service_limits.set_kill_deadline(s, planned=False, now=Instant(4_000))
    assert s.role.kill_at == 5_500
    service_limits.set_kill_deadline(s, planned=True, now=Instant(4_100))
    assert s.role.kill_at == 5_500, "the kill deadline is never postponed"


def test_a_stop_that_hangs_is_followed_by_a_kill_and_the_kill_is_repeated() -> None:
    s = acting_master().state
    s.role.acting, s.duties.service.had, s.lease.ended_at = False, True, Instant(1_000)
    mastership.reconcile_duties(s, Instant(1_000))
    stop = [each for each in s.out.take_actions() if isinstance(each, StopService)]
    assert len(stop) == 1
    mastership.reconcile_duties(s, Instant(2_400))
    assert not [each for each in s.out.take_actions() if isinstance(each, StopService | KillService)]
    mastership.reconcile_duties(s, Instant(2_500))
    assert [type(each) for each in s.out.take_actions() if isinstance(each, StopService | KillService)] == [KillService]
    assert s.duties.service.hard


def hello(epoch: Epoch = NOWHERE) -> Hello:
    return Hello(RingId(4, N1), (N1, N2), "boot", "inc", epoch, FILE, FILE, (), protocol=PROTOCOL)


def group() -> Group:
    ring = Group(N1, RingId(4, N1), ring_nodes=(N1, N2, N3), members=(N1, N2), joined=True)
    ring.open_state_exchange(Instant(0))
    return ring


def test_at_a_start_every_node_of_the_ring_is_waited_for() -> None:
    starting = group()
    starting.said = {N1: hello(), N2: hello()}
    assert not starting.complete
    assert starting.awaited == {N3}
    assert starting.overdue_nodes(Instant(2000), 2000, None, 5000) == (N3,)
    starting.remove_node(N3)
    assert starting.complete


def test_a_line_that_goes_on_waits_for_daemons_only() -> None:
    going_on = group()
    going_on.said = {N1: hello(Epoch(4, 1)), N2: hello()}
    assert going_on.complete


def candidate(node: NodeId, priority: int, unable: bool = False, replication: bool | None = None) -> Candidate:
    return Candidate(node, NodeEntry(node, priority=priority, replication=replication), FILE, unable=unable)


def test_a_node_that_cannot_serve_stands_back_unless_nobody_can() -> None:
    assert elect_master([candidate(N1, 50, unable=True), candidate(N2, 40)], FILE) == N2
    assert elect_master([candidate(N1, 50, unable=True), candidate(N2, 40, unable=True)], FILE) == N1


def test_a_replica_that_cannot_serve_is_not_replaced_by_a_node_without_the_data() -> None:
    both = [candidate(N1, 50, unable=True, replication=True), candidate(N2, 40, replication=False)]
    assert has_eligible_replica(both, FILE, database=True)
    assert elect_master(both, FILE, database=True) == N1


def test_a_problem_counts_when_it_lasts_and_is_over_when_it_stays_away() -> None:
    s = acting_master().state
    ability.on_machine_probed(s, Probed(), Instant(0))
    ability.on_machine_probed(s, Probed(("/tmp: read-only",)), Instant(1_000))
    ability.update_ability(s, Instant(10_999))
    assert s.ability.unable == ""
    ability.update_ability(s, Instant(11_000))
    assert s.ability.unable == "/tmp: read-only"
    ability.send_able_if_changed(s)
    ability.on_machine_probed(s, Probed(), Instant(20_000))
    ability.on_machine_probed(s, Probed(("/tmp: read-only",)), Instant(40_000))
    ability.on_machine_probed(s, Probed(), Instant(41_000))
    ability.update_ability(s, Instant(70_999))
    assert s.ability.unable, "the problem recurred, which restarted the recovery period"
    ability.update_ability(s, Instant(71_000))
    assert s.ability.unable == ""
    said = [each.message for each in s.out.take_actions() if isinstance(each, Multicast) and isinstance(each.message, Able)]
    assert said == [Able("/tmp: read-only"), Able("")] or said == [Able("/tmp: read-only")]


def test_what_the_first_look_of_a_process_finds_counts_at_once() -> None:
    s = acting_master().state
    ability.on_machine_probed(s, Probed(("no device",)), Instant(0))
    assert s.ability.unable == "no device"


def test_a_restarted_daemon_keeps_the_shorter_limit_that_the_others_know() -> None:
    s = acting_master().state
    s.role.serves_ms = 15_000
    s.replica.ledger.apply_rows(Rows(known=(replace(known(), node=s.me),)))
    service_limits.on_ledger_recalled(s)
    assert s.role.serves_ms == 2000
