"""The guards of a user's migration, in a simulated cluster in which the VM is half-way from n2 to n3."""

from dataclasses import replace

import pytest

from corolistener.core.model.reports import OutgoingJob, Pause, VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import INCOMING_DESTROYED, NEVER_RESUMED, ArrivalEnded, InstanceChanged, Outcome, Result
from corolistener.core.vms import arrivals, operations, user_moves
from corolistener.core.vms.instance import Instance, Operation, Target
from corolistener.core.vms.parts.pause import PauseState
from corolistener.core.vms.watchdog_state import DeviceState
from corolistener.engine import arrival
from corolistener.sim.runs.script import Teller

BEGIN = ("nodes 3", "vms progress locks", "boot", "settle", "vm create a on n2", "settle")


class HalfWay:
    def __init__(self):
        self.teller = Teller()
        self.teller.play([*BEGIN, "fault user-migrates n3 a", "advance 500ms"])
        self.daemon = self.teller.w.daemons[3]
        self.state = self.daemon.pump.core.state
        self.uuid = self.state.replica.ledger.placements["a"].vm.uuid

    def incoming(self, generation=1):
        return self.daemon.pump.core.incoming_migration("a", self.uuid, generation)

    def refusal(self, generation=1):
        followed = self.incoming(generation).is_followed_user_move()
        return self.daemon.pump.core.reason_not_to_start("a", self.teller.w.clock(3), self.uuid, followed=followed)

    def source_reports(self, **fields):
        peer = self.state.group.peers[2]
        instances = tuple(replace(each, **fields) for each in peer.inventory.instances)
        self.state.group.peers[2] = replace(peer, inventory=replace(peer.inventory, instances=instances))


@pytest.fixture
def move():
    found = HalfWay()
    assert not found.refusal()
    return found


def test_the_source_must_consent_to_this_job(move):
    move.source_reports(consent="an earlier job")
    assert "has not confirmed" in move.refusal()


def test_nothing_arrives_after_a_failure(move):
    move.source_reports(stuck="it was interrupted")
    assert "has failed" in move.refusal()


def test_the_watchdog_must_be_armed(move):
    move.state.watchdog.device = DeviceState.STOPPED
    assert "watchdog" in move.refusal()


def test_a_start_is_no_arrival(move):
    assert "is on its way" in move.refusal(generation=0)


def test_a_second_job_does_not_use_the_move_of_the_first(move):
    move.source_reports(job=OutgoingJob("second"))
    assert move.incoming().is_user_migration()
    assert move.incoming().why_must_wait()


@pytest.mark.parametrize("ran", [True, False])
def test_only_libvirts_events_show_that_the_vm_has_not_run(move, ran):
    move.daemon.take(InstanceChanged("a", None, None))
    assert not move.state.instances.unresumed
    move.daemon.take(ArrivalEnded("a", ran))
    assert bool(move.state.instances.unresumed) != ran


@pytest.mark.parametrize("facts", [(), (NEVER_RESUMED,)])
def test_or_a_kill_before_the_last_phase(move, facts):
    move.daemon.take(InstanceChanged("a", None, None))
    arrivals.on_operation_finished(move.state, "a", Outcome(Result.DONE, facts=facts))
    assert bool(move.state.instances.unresumed) == bool(facts)


@pytest.mark.parametrize("event_first", [True, False])
def test_an_announced_resume_outweighs_the_status_file(move, event_first):
    move.daemon.take(InstanceChanged("a", None, None))
    steps = [
        lambda: arrivals.on_operation_finished(move.state, "a", Outcome(Result.DONE, facts=(NEVER_RESUMED,))),
        lambda: move.daemon.take(ArrivalEnded("a", ran=True)),
    ]
    for step in reversed(steps) if event_first else steps:
        step()
    assert not move.state.instances.unresumed


@pytest.mark.parametrize("read_first", [True, False])
def test_a_stop_after_an_unseen_run_is_its_users(move, read_first):
    if read_first:
        move.daemon.take(InstanceChanged("a", None, None))
    move.daemon.take(ArrivalEnded("a", ran=True), InstanceChanged("a", None, by_user=True))
    assert move.state.instances.vms["a"].ended


def test_a_pause_after_an_unseen_run_is_its_users(move):
    move.state.instances.young_until = 0
    move.daemon.take(InstanceChanged("a", replace(move.incoming().creation_event().instance, pause=Pause.CALL)))
    assert move.state.instances.vms["a"].paused_by_user


def test_nothing_arrives_while_its_leftovers_are_removed(move):
    move.state.belongings.clearing[1] = move.uuid
    assert "still removing" in move.refusal()


def test_an_allowed_instance_may_run_before_libvirt_reports_it(move):
    move.daemon.take(InstanceChanged("a", None, None))
    assert move.state.instances.quiet
    move.daemon.take(move.incoming().creation_event())
    assert not move.state.instances.quiet


def test_a_node_without_a_view_and_xen_are_refused(move):
    assert not move.incoming().why_refused()
    move.state.group.peers.clear()
    assert "not a member" in move.incoming().why_refused()
    vms = move.state.config.vms
    move.state.config = replace(move.state.config, vms=replace(vms, migration=replace(vms.migration, watched=False)))
    assert "QEMU" in move.incoming().why_refused()


def test_an_outdated_source_is_destroyed_even_if_libvirt_resumes_it():
    instance = Instance(Vm("a", 1), VmState.SUSPENDED, pause=PauseState(Pause.BUSY))
    assert user_moves.decide_source_target(instance, Target.DESTROY, 0) is Target.KEEP
    assert user_moves.decide_source_target(instance, Target.KEEP, user_moves.CONFIRM_MS) is Target.DESTROY
    instance.state = VmState.RUNNING
    assert user_moves.decide_source_target(instance, Target.KEEP, 1) is Target.DESTROY


def test_the_end_of_half_an_instance_is_no_stop_by_its_user(move):
    move.daemon.take(InstanceChanged("a", None, by_user=True))
    move.teller.play(["advance 20ms"])
    assert not move.state.group.peers[3].inventory.ended


def test_nor_is_its_end_by_a_suspend(move):
    instance = move.state.instances.vms["a"]
    outcome = Outcome(Result.DONE, facts=(INCOMING_DESTROYED,))
    instance.begin_operation(999_999, Operation.SUSPEND, 1)
    operations.on_operation_finished(move.state, 999_999, outcome, move.teller.w.clock(3))
    move.daemon.take(ArrivalEnded("a", ran=True), InstanceChanged("a", None, by_user=True))
    assert not instance.ended


def test_the_source_gives_up_a_target_that_is_proven_off(move):
    """The job outlasts every abort, as that of a client that waits for a dead host."""
    move.teller.play(["fault vm-hangs n2 vm-migrate", "fault power-off n3", "advance 30s"])
    row = move.teller.w.daemons[1].pump.core.state.replica.ledger.placements["a"]
    assert (row.node, row.to, row.generation) == (2, 0, 1)


def test_a_retry_waits_until_the_source_has_forgotten_the_last_failure(move):
    move.source_reports(job=OutgoingJob("second"), stuck="it was interrupted")
    steps = arrival.Arrival(3, move.incoming(), move.refusal).answer_migrate()
    next(steps)  # the wait for the end of the last move
    wait = next(steps)
    assert not wait.until()
    move.source_reports(stuck="")
    assert wait.until()
