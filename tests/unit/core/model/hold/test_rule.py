"""The keeper's rule, as node 1 of three runs it."""

from dataclasses import replace

import pytest

from corolistener.core.model.hold.records import Beat, Permit, Sighting, Voters
from corolistener.core.model.hold.rule import Hold, Surroundings, confirming_keepers
from corolistener.core.model.quorum import Whole

THREE = Voters((Whole.from_votes({1: 1, 2: 1, 3: 1}, 0),))
ONLY_3 = replace(THREE, without=(frozenset({1, 2}),))
PERMIT = Permit(voters=THREE, lease_ms=5000, beat_ms=500, granted=True, leased_until=5000)
RING = 8


def beat(hold, at, confirmed_at=None, ring=RING):
    hold.on_beat_delivered(1, hold.take_due_beat(at), at)
    hold.on_beat_delivered(2, Beat(ring, 0, True, THREE), confirmed_at or at)


@pytest.fixture
def hold():
    """A hold that lasts until 9000."""
    made = Hold(1)
    made.update_surroundings(Surroundings(PERMIT))
    made.on_new_ring(RING, 0)
    beat(made, 4000)
    return made


def test_a_hold_counts_from_the_sending(hold):
    beat(hold, 6000, confirmed_at=8000)
    assert hold.may_feed_watchdog(10_999)
    assert not hold.may_feed_watchdog(11_000)


def test_a_lapsed_hold_resumes_only_by_a_lease(hold):
    beat(hold, 8000, confirmed_at=9000)
    beat(hold, 9500)
    assert hold.report.until == 9000
    hold.update_surroundings(Surroundings(replace(PERMIT, leased_until=12_000)))
    beat(hold, 10_000)
    assert hold.report.until == 15_000


@pytest.mark.parametrize(("is_lost", "until"), [(True, 9000), (False, 9500)])
def test_only_probes_follow_an_overdue_beat_until_the_last_is_back(hold, is_lost, until):
    overdue = hold.take_due_beat(4500)
    assert hold.take_due_beat(6100) is None, "a probe would end a hold that a slow ring can keep"
    probes = [hold.take_due_beat(at) for at in (6200, 8200)]
    assert probes == [Beat(RING, at, False, Voters(), overdue.drift) for at in (6200, 8200)]
    if not is_lost:
        hold.on_beat_delivered(1, overdue, 8600)
        hold.on_beat_delivered(1, probes[0], 8600)
    assert hold.take_due_beat(8600) is None
    hold.on_beat_delivered(1, probes[1], 8700)
    hold.on_beat_delivered(2, Beat(RING, 0, True, THREE), 8700)
    assert hold.report.until == until
    beat(hold, 8700)
    assert hold.report.until == 13_700


def test_a_beat_of_another_ring_confirms_nothing(hold):
    beat(hold, 6000, ring=4)
    hold.on_new_ring(RING + 4, 6000)
    hold.on_beat_delivered(2, Beat(RING + 4, 0, True, THREE), 6000)
    assert hold.report.until == 9000


@pytest.mark.parametrize(
    "around",
    [
        Surroundings(replace(PERMIT, most_ms=1000)),
        Surroundings(replace(PERMIT, serves_until=6000), serving=True),
    ],
)
def test_what_prevents_a_renewal(hold, around):
    hold.update_surroundings(around)
    beat(hold, 6000)
    assert hold.report.until == 9000


def test_a_service_that_overruns_ends_the_feeds_at_once(hold):
    hold.update_surroundings(Surroundings(replace(PERMIT, serves_until=6000), serving=True))
    assert hold.may_feed_watchdog(5999)
    assert not hold.may_feed_watchdog(6000)


def test_a_new_daemon_does_not_undo_a_revocation(hold):
    hold.update_surroundings(Surroundings(replace(PERMIT, granted=False)))
    hold.update_surroundings(Surroundings(replace(PERMIT, leased_until=0)))
    beat(hold, 4500)
    assert not hold.may_feed_watchdog(4500)


def test_a_shorter_lease_shortens_the_hold(hold):
    hold.update_surroundings(Surroundings(replace(PERMIT, lease_ms=2000, leased_until=0)))
    assert hold.may_feed_watchdog(5999)
    assert not hold.may_feed_watchdog(6000)


def test_a_sighting_brackets_the_making_of_a_beat(hold):
    beat(hold, 6000, confirmed_at=6100)
    assert hold.report.sightings == (Sighting(2, after=4000, before=6100),)


def test_a_keeper_with_a_newer_permit_confirms_only_by_that_permit():
    assert confirming_keepers({1: THREE, 2: ONLY_3}) == set()
    assert confirming_keepers({1: THREE, 2: ONLY_3, 3: ONLY_3}) == {1, 2, 3}


def test_the_vote_of_a_device_never_counts():
    pair = Voters((Whole.from_votes({1: 1, 2: 1}, 1),))
    assert confirming_keepers({1: pair}) == set()
    assert confirming_keepers({1: pair, 2: pair}) == {1, 2}
