"""Tests for mutants of the core that no other unit test or story detects."""

from dataclasses import replace

import pytest

from corolistener.core.mastership import address, mastership, standby
from corolistener.core.mastership.duties import Duty, DutyName
from corolistener.core.membership import view_changes
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.membership.formation import form_view
from corolistener.core.membership.lease import Sent
from corolistener.core.model.config import CloudAddress, NodeEntry, Serving, Timing, VmConfig
from corolistener.core.model.reports import VmState
from corolistener.core.protocol.actions import AnnounceAddress, Multicast, StopService
from corolistener.core.protocol.events import AddressConflict, Outcome, Result
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.recovery import adoption
from corolistener.core.state import State
from corolistener.core.status import reminders
from corolistener.core.vms import inventory, operations, reconciler
from corolistener.core.vms.instance import Instance, Operation, Shutdown
from corolistener.ids import Instant, Ticket
from unit.core.mastership.test_service_limits import hello

from .test_invariants import ME, NOW, OTHER, ROW, A, acting_master

CLOUD = CloudAddress("192.0.2.9", 24, "eth0")


def does(s: State, kind: type) -> bool:
    """Take the pending actions, and return whether one is of this kind."""
    return any(isinstance(action, kind) for action in s.out.take_actions())


def logged(s: State) -> list[NoteCode]:
    """Take the pending actions, and return the codes of the log entries."""
    return [action.code for action in s.out.take_actions() if isinstance(action, Note)]


def test_the_end_of_an_orderly_shutdown_is_a_deadline() -> None:
    s = acting_master(ROW).state
    s.instances.vms[A.name] = Instance(A, VmState.RUNNING, generation=4, shutdown=Shutdown(NOW))
    assert Instant(NOW + s.config.vms.shutdown_ms) in reconciler.next_deadlines(s)
    s.instances.vms[A.name] = Instance(A, shutdown=Shutdown(NOW))
    assert Instant(NOW + s.config.vms.shutdown_ms) not in reconciler.next_deadlines(s), "the instance no longer exists"


def test_the_next_reminder_is_a_deadline_of_the_master_only() -> None:
    s = acting_master(ROW).state
    assert reminders.next_deadlines(s) == []
    s.remind_at = Instant(9000)
    assert reminders.next_deadlines(s) == [9000]
    s.role.acting = False
    assert reminders.next_deadlines(s) == []


def test_kills_that_fail_are_repeated_ever_more_seldom() -> None:
    duty, timing = Duty(DutyName.SERVICE, had=True), Timing()
    for number in (1, 2, 3):
        duty.begin_action(Ticket(number), wanted=False, hard=True)
        duty.record_outcome(Ticket(number), Outcome(Result.FAILED, "it hangs"), NOW, timing)
        assert duty.failures == number
    duty.begin_action(Ticket(4), wanted=True)
    duty.begin_action(Ticket(5), wanted=False, hard=True)
    assert duty.failures == 0


@pytest.mark.parametrize("member", [True, False])
def test_only_a_member_of_the_view_gets_a_lease(member: bool) -> None:
    s = acting_master().state
    s.quorum.needed, s.quorum.votes = 2, dict.fromkeys((ME, OTHER), 1)
    s.lease.ends, s.lease.stirred, s.lease.returned = None, True, [Sent(NOW, {OTHER})]
    if not member:
        del s.group.peers[ME]
    view_changes.heartbeat_and_renew_lease(s, NOW)
    assert (s.lease.ends is not None) is member


def test_a_row_that_changes_in_this_pass_is_thawed_in_the_next_one() -> None:
    frozen = replace(ROW, frozen="runs twice")
    s = acting_master(frozen).state
    for peer in s.group.peers:
        s.group.peers[peer] = replace(s.group.peers[peer], inventory=replace(s.group.peers[peer].inventory, complete=True))
    draft, changed = adoption.Draft(s), replace(frozen, vm=replace(A, cpus=2))
    draft.put_row(changed)
    adoption._thaw_resolved_vms(draft)
    assert draft.placed == {A.name: changed}
    draft = adoption.Draft(s)
    adoption._thaw_resolved_vms(draft)
    assert draft.placed == {A.name: ROW}


@pytest.mark.parametrize("master", [True, False])
def test_only_an_acting_master_announces_its_cloud_ip_in_a_new_view(master: bool) -> None:
    s = acting_master().state
    s.config = replace(s.config, cloud=CLOUD)
    s.role.acting, s.duties.address.had = master, True
    mastership.on_view_formed(s, ViewFormed(form_view({ME: hello()}, s.group.ring)), NOW)
    assert does(s, AnnounceAddress) is master


@pytest.mark.parametrize("cloud", [CLOUD, None])
def test_a_conflict_is_answered_only_while_a_cloud_ip_is_configured(cloud: CloudAddress | None) -> None:
    s = acting_master().state
    s.config = replace(s.config, cloud=cloud)
    address.on_address_event(s, AddressConflict("52:54:00:00:00:01"), NOW)
    assert does(s, AnnounceAddress) is (cloud is not None)


@pytest.mark.parametrize(("result", "codes"), [(Result.FAILED, [NoteCode.VM_FAILED]), (Result.SUPERSEDED, [])])
def test_a_superseded_operation_is_not_logged_as_a_failure(result: Result, codes: list[NoteCode]) -> None:
    s = acting_master(ROW).state
    s.instances.vms[A.name] = Instance(A, ticket=Ticket(7), operation=Operation.START)
    assert operations.on_operation_finished(s, Ticket(7), Outcome(result), NOW)
    assert logged(s) == codes


@pytest.mark.parametrize(("ends", "codes"), [(None, [NoteCode.LEASE_GAINED]), (NOW + 1, [])])
def test_a_new_lease_is_logged_and_a_renewal_is_not(ends: Instant | None, codes: list[NoteCode]) -> None:
    s = acting_master().state
    s.quorum.needed, s.quorum.votes = 2, dict.fromkeys((ME, OTHER), 1)
    s.lease.ends, s.lease.stirred, s.lease.returned = ends, True, [Sent(NOW, {OTHER})]
    view_changes.heartbeat_and_renew_lease(s, NOW)
    assert s.lease.is_valid(Instant(NOW + 2))
    assert logged(s) == codes


@pytest.mark.parametrize("promotes", [True, False])
def test_a_service_that_never_started_is_stopped_only_to_end_a_primary_database(promotes: bool) -> None:
    s = acting_master().state
    s.config = replace(s.config, serving=Serving(promotes=promotes))
    s.role.acting, s.duties.database.had, s.duties.service.had = False, True, False
    mastership.reconcile_duties(s, NOW)
    assert does(s, StopService) is promotes


@pytest.mark.parametrize("hypervisor", [True, False])
def test_only_a_node_with_a_hypervisor_sends_inventories(hypervisor: bool) -> None:
    s = acting_master(ROW).state
    s.config = replace(s.config, vms=VmConfig(hypervisor=hypervisor))
    inventory.send_if_changed(s, NOW)
    assert does(s, Multicast) is hypervisor


@pytest.mark.parametrize(("replication", "replicas"), [(True, ("192.0.2.2",)), (None, ("192.0.2.2",)), (False, ())])
def test_a_replica_is_a_listed_member_whose_replication_is_not_off(replication: bool | None, replicas: tuple[str, ...]) -> None:
    s = acting_master().state
    s.config = replace(s.config, serving=Serving(promotes=True))
    s.in_force.nodes = (NodeEntry(ME), NodeEntry(OTHER, address="192.0.2.2", replication=replication))
    assert standby.other_replica_addresses(s) == replicas
    s.in_force.nodes = (NodeEntry(ME),)
    assert standby.other_replica_addresses(s) == ()
