"""The judge of sequences finds each kind of bad ending when a rule of the core is broken."""

from dataclasses import replace

import pytest
from searches.sequences import events, play
from searches.sequences.judge import Judge
from searches.sequences.room import TICK_MS, Room, Timers

from corolistener.core.fencing import kinds, schedule, surviving_half
from corolistener.core.fencing.evidence import ForeignHold
from corolistener.core.model.hold.local_hold import OwnHold
from corolistener.core.model.hold.rule import Hold
from corolistener.core.vms import departure, targets
from corolistener.core.vms.instance import Target
from corolistener.core.vms.isolation import stages
from corolistener.sim.allowances import Allowance
from corolistener.sim.world.storage import Path

_target_of = targets.desired_state
_record = stages._vms_to_isolate


def _never_suspends(instance, *rest):
    target = _target_of(instance, *rest)
    return Target.KEEP if target is Target.SUSPEND else target


SABOTAGES = {
    "a half never goes on": ([(surviving_half, "go_on_alone_if_proven", lambda s, now: None)], "pair: n1 dies", "v1 is down"),
    "a needless fence": (
        [(schedule, "is_fencing_needless", lambda s, node: False)],
        "pair-agents: n1 drained, n2 cable-brief",
        "v2 has lost its memory on n2 for nothing",
    ),
    "a leaving node does not wait for its lease": (
        [(departure, "_lease_awaited_until", lambda s: None)],
        "pair: n1 shuts-down, +switch-brief",
        "v1 has lost its memory on n1 for nothing",
    ),
    "a lost node runs on, and its proof comes at once": (
        [(targets, "desired_state", _never_suspends), (kinds.ByWatchdog, "timeout_ms", lambda self, known, timing: 0)],
        "three: n2 cable-brief",
        "v2 has run twice",
    ),
    "a keeper that does not feed": (
        [(Hold, "may_feed_watchdog", lambda hold, now: False)],
        "pair: daemons-die",
        "n1 was reset for a daemon",
    ),
    "a daemon that ignores its hold": (
        [(OwnHold, "is_valid_at", lambda hold, now: False)],
        "three: n1 daemon-dies, +n2 daemon-dies",
        "v3 has stopped for a daemon",
    ),
    "a hold that outlasts its host": (
        [(ForeignHold, "renewable", True)],
        "pair: n2 daemon-dies, +n2 dies",
        "v2 is down",
    ),
    "no block at all": (
        [(Path, "set_blocked", lambda path, blocked: None)],
        "pair-isolating: n2 cable-long",
        "an old write of v2 has landed",
    ),
    "a block of no storage": (
        [(stages, "_vms_to_isolate", lambda s: replace(_record(s), storages=()))],
        "three-isolating: n2 cable-long",
        "an old write of v2 has landed",
    ),
    "a needless reset of an isolated node": (
        [(stages, "_why_may_have_run_elsewhere", lambda s, vms: "for nothing" if s.me == 2 and s.isolation.active else "")],
        "pair-isolating: switch-long",
        "v2 has lost its memory on n2 for nothing",
    ),
}


@pytest.mark.parametrize("name", SABOTAGES)
def test_a_broken_rule_is_found(name, monkeypatch):
    patches, text, finding = SABOTAGES[name]
    for patch in patches:
        monkeypatch.setattr(*patch)
    monkeypatch.setattr(play, "PATIENCE_MS", 60_000)
    monkeypatch.setattr("corolistener.sim.world.vms.VmWorld._is_image_locked", lambda *_: False)
    _, ending = play.told(events.read(text), 6)
    assert finding in ending.wrong


@pytest.fixture
def taken_over():
    """n1 is isolated with v1 suspended, and n2 has started v1 anew."""
    room = Room("pair-isolating", Timers.divided(1), Judge)
    room.advance(play.QUIET_MS)
    room.begin(*events.read("pair-isolating: n1 cable-long").events)
    room.advance(60_000)
    assert [room.instances(host)["v1"].running for host in (1, 2)] == [False, True]
    assert not room.referee.ending().wrong
    return room


def test_an_outdated_instance_hides_no_loss(taken_over):
    taken_over.teller.play(["vm crash v1 on n2"])
    taken_over.advance(play.QUIET_MS)
    assert taken_over.referee.ending().wrong == ("v1 has lost its memory on n2 for nothing",)


def test_an_outdated_instance_that_runs_again_is_found(taken_over):
    taken_over.begin(*events.read("pair-isolating: n2 dies").events)
    hypervisor = taken_over.world.vm_world.nodes[1].hypervisor
    hypervisor._begin_execution(hypervisor.instances["v1"], rogue=False)
    taken_over.advance(TICK_MS)
    assert "v1 has run from outdated memory" in taken_over.referee.ending().wrong


def test_a_host_that_went_on_alone_is_no_excuse_after_the_hosts_have_met(monkeypatch):
    room, _ = play.told(events.read("pair: n1 cable-long"), 6)
    monkeypatch.setattr(surviving_half, "go_on_alone_if_proven", lambda s, now: None)
    room.begin(*events.read("pair: n2 dies").events)
    room.advance(play.QUIET_MS)
    assert "v2 is down" in room.referee.ending().wrong


def test_hosts_have_not_met_if_one_is_off_before_their_ring_can_form():
    _, ending = play.told(events.read("pair-agents: n1 cable-long, +n2 shuts-down, +switch-long"), 6)
    assert not ending.wrong
    assert Allowance.LAST_IS_OFF in ending.accepted
