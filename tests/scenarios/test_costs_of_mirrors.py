"""The judge of sequences accepts what three events can cost a mirrored pair, and nothing beside it."""

import pytest
from gate import first_in_gate
from searches.sequences import events, play
from searches.sequences.judge import Judge
from searches.sequences.room import TICK_MS, Room, Timers

from corolistener.core.mirrors import trust
from corolistener.core.model.hold.rule import Hold
from corolistener.sim.allowances import Allowance

DIVIDED_BY = 6
EXAMPLES = {
    Allowance.LAST_DISK_DIED: "n2 dies, +n2 boots, +n1 disk-fails",
    Allowance.DISKLESS_SHUTDOWN: "n2 disk-fails, n1 dies, +n2 reboots",
    Allowance.DISKLESS_AND_HELD: "n2 daemon-dies, +link-long, +n2 disk-fails",
    Allowance.RETURNED_ALONE: "daemons-die, +n1 reboots, +n2 daemon-returns",
    Allowance.LEFT_WITH_QNETD: "n1 dies, removed, n2 daemon-hangs",
}
PASSING_WAITS = {
    "a diskless guest whose host has a daemon": ("pair-mirrored: link-long, +n2 disk-fails", 3000, "v2 is suspended"),
    "the only disk that counts works": ("pair-mirrored: n2 dies, +n2 boots", 0, "v2 is down"),
    "the only daemon has met the other": ("pair-mirrored: n1 daemon-dies, +n1 reboots", 6000, "v1 is down"),
    "a third node remembers": (
        "third-mirrored: daemons-die, +n1 reboots, +n2 daemon-returns, +n3 daemon-returns",
        0,
        "v1 is down",
    ),
}
"""Neighbours of the examples, each with a moment at which a VM does not run yet. It must not stay so."""


def begin(text: str) -> Room:
    """Play a sequence until a hasty event could follow it."""
    sequence = events.read(text)
    room = Room(sequence.cluster, Timers.divided(DIVIDED_BY), Judge)
    for event in sequence.events:
        if not event.hasty:
            play.settle(room)
        room.begin(event)
        room.advance(play.HASTE_MS)
    return room


@pytest.mark.parametrize("allowance", first_in_gate(EXAMPLES), ids=lambda each: each.name)
def test_a_cost_is_accepted_but_no_lost_write_or_double_run(allowance: Allowance) -> None:
    room, ending = play.told(events.read(f"pair-mirrored: {EXAMPLES[allowance]}"), DIVIDED_BY)
    assert not ending.wrong
    assert allowance in ending.accepted
    resource = room.world.vm_world.mirrors.find_by_name("v2")
    resource.acknowledged |= 1 << resource.writes
    for host in room.vm_hosts:
        room.world.vm_world.executions.begin_interval("v2", host, room.now, rogue=False)
    room.referee.look()
    room.referee.copies.tick()
    wrong = room.referee.ending().wrong
    assert "v2 has run twice" in wrong
    assert any("acknowledged writes" in each for each in wrong)


@pytest.mark.parametrize("name", first_in_gate(PASSING_WAITS))
def test_another_wait_is_not_accepted(name: str) -> None:
    text, ms, finding = PASSING_WAITS[name]
    room = begin(text)
    room.advance(ms)
    assert finding in room.referee.ending().wrong


def test_a_disk_that_is_already_dead_must_not_become_the_only_one_that_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trust, "needs_disk_test", lambda copy: False)
    room = begin("pair-mirrored: n2 cable-brief, +nas-brief, +n1 disk-fails")
    play.settle(room)
    ending = room.referee.ending()
    assert "v1 is suspended" in ending.wrong
    assert Allowance.LAST_DISK_DIED not in ending.accepted


def test_a_diskless_guest_must_keep_its_memory_without_a_shutdown() -> None:
    room = begin("pair-mirrored: n2 disk-fails, n1 dies")
    room.advance(2000 * room.timers.storage)
    room.world.power_off(2)
    room.advance(TICK_MS)
    assert "v2 has lost its memory on n2 for nothing" in room.referee.ending().wrong


def test_a_guest_that_reaches_the_other_copy_must_survive_a_shutdown() -> None:
    room = begin("pair-mirrored: n2 disk-fails")
    room.teller.play(["fault guest-works n2 v2 200000"])
    room.begin(events.Event("shuts-down", 2))
    room.advance(2000 * room.timers.storage)
    room.teller.play(["vm crash v2 on n2"])
    room.advance(play.QUIET_MS)
    assert "v2 has lost its memory on n2 for nothing" in room.referee.ending().wrong


@pytest.mark.parametrize(
    "text", first_in_gate(["pair-mirrored: n2 daemon-dies", "pair-isolating: n1 dies, removed, n2 daemon-dies"])
)
def test_only_the_last_host_beside_qnetd_may_be_reset_for_its_daemon(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Hold, "may_feed_watchdog", lambda hold, now: False)
    room = begin(text)
    room.advance(2000 * room.timers.watchdog)
    assert "v2 has stopped for a daemon" in room.referee.ending().wrong
