"""Every short sequence of ordinary events ends well (testing.md#the-simulator). The gate plays a slice."""

import pytest
from gate import first_in_gate
from searches.sequences import events, play, remedies

from corolistener.sim.allowances import Allowance

DIVIDED_BY = 6
SLICE = 4000
"""A slice has one of this many sequences of up to three events."""
RECIPES = ("pair-isolating", "third-mirrored")
SHARE = 10
"""The suite plays all sequences of two events on the README's recipes, and one of this many on the other clusters."""
ONCE_WRONG = [
    "pair-isolating: n2 shuts-down, +n1 reboots",
    "pair: n1 shuts-down, +switch-brief",
    "pair: switch-brief, +n1 reboots",
    "pair: n2 shuts-down, nas-brief, +n1 shuts-down",
    "pair: n2 cable-brief, +n2 cable-brief, +n1 dies",
    "pair: n2 dies, removed, n1 reboots",
    "pair-agents: n1 drained, n2 cable-brief",
    "pair-agents: n1 drained, +n2 cable-brief",
    "pair-agents: n1 dies, +n2 shuts-down",
    "pair-agents: n1 shuts-down, +n2 dies",
    "pair-agents: n2 reboots, +n1 cable-brief, +n1 reboots",
    "pair-isolating: n1 cable-long, +n1 reboots, +n2 dies",
    "pair-isolating: n1 drained, +n1 cable-long, n2 reboots",
    "pair-isolating: n1 dies, removed, n2 daemon-dies, n1 boots",
    "pair-mirrored: n1 shuts-down, removed, switch-long",
    "pair-mirrored: switch-long, +nas-long, +n1 disk-fails",
    "pair-mirrored: link-brief, +n2 cable-long, +n1 disk-fails",
    "three: n3 cable-brief",
    "three: n1 drained, +switch-brief",
    "three: n1 shuts-down, +n2 shuts-down, +n3 shuts-down, n1 boots, n2 boots",
    "three: n3 shuts-down, n2 reboots, n2 dies, n3 boots",
    "three: n3 shuts-down, n2 shuts-down, n1 shuts-down, n2 boots, n3 boots, removed, n1 boots",
    "three: n2 dies, +n1 dies, removed, n2 boots, n1 boots",
    "three-agents: nas-long, +n2 cable-brief",
    "three-agents: n2 drained, +n3 cable-brief",
    "three-agents: n1 cable-brief, n2 shuts-down, n3 dies, n1 shuts-down, n1 boots",
]
UNDIVIDED = ["pair-isolating: n1 daemon-hangs, +switch-brief, +n2 shuts-down"]
"""These need the README's timers. The outage and the vote beside a hung daemon take longer than a sixth of `start_grace_s`."""


def wrong(endings):
    return {str(sequence): ending.wrong for sequence, ending in endings.items() if ending.wrong}


@pytest.mark.parametrize("text", first_in_gate(ONCE_WRONG, 6))
def test_a_sequence_that_once_ended_badly(text):
    _, ending = play.told(events.read(text), DIVIDED_BY)
    assert not ending.wrong
    assert Allowance.SECOND_EVENT not in ending.accepted


@pytest.mark.parametrize("text", UNDIVIDED)
def test_a_sequence_that_needs_the_whole_start_grace(text):
    _, ending = play.told(events.read(text), 1)
    assert not ending.wrong
    assert Allowance.NO_QUORUM not in ending.accepted


@pytest.mark.parametrize(
    "text", ["pair-isolating: daemons-die, daemons-return", "three-agents: n1 daemon-hangs, n1 daemon-returns"]
)
def test_daemons_alone_cost_nothing(text):
    _, ending = play.told(events.read(text), DIVIDED_BY)
    assert not any(ending)


@pytest.mark.parametrize("cluster", first_in_gate(events.CLUSTERS))
def test_a_slice(cluster):
    chosen = [each for each in events.every(cluster, 3) if events.checksum(each) % SLICE == 0 and str(each) not in UNDIVIDED]
    endings = play.endings(chosen, DIVIDED_BY, remedies.end_with_remedies)
    assert len(endings) == len(chosen) > 0
    assert not wrong(endings)


def is_in_the_suite(sequence):
    """Only the README's first recipe also has failing daemons."""
    if sequence.has_daemon_event and sequence.cluster != RECIPES[0]:
        return False
    return len(sequence.events) == 1 or sequence.cluster in RECIPES or events.checksum(sequence) % SHARE == 0


def name_parts():
    """Return the cluster and the first event of each test. A recipe has too many sequences for one."""
    for cluster in events.CLUSTERS:
        if cluster in RECIPES:
            yield from (
                pytest.param(cluster, each.events, id=str(each)) for each in events.every(cluster, 1) if is_in_the_suite(each)
            )
        else:
            yield pytest.param(cluster, (), id=cluster)


@pytest.mark.long
@pytest.mark.parametrize(("cluster", "start"), list(name_parts()))
def test_up_to_two_events(cluster, start):
    chosen = [each for each in events.every(cluster, 2) if is_in_the_suite(each) and each.events[: len(start)] == start]
    assert chosen
    assert not wrong(play.endings(chosen, DIVIDED_BY, remedies.end_with_remedies))
