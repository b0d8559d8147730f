"""The lease: which heartbeats confirm it, and how long it lasts."""

from corolistener.core.membership.lease import Lease
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.view import RingId
from corolistener.ids import Instant, NodeId

N1, N2, N3 = NodeId(1), NodeId(2), NodeId(3)
QUORUM = Quorum(RingId(4, N1), True, 2, {N1: 1, N2: 1, N3: 1})
LEASE_MS = 5000


def lease() -> Lease:
    """Return a lease whose heartbeat 1 was sent at 1000 ms."""
    found = Lease(2000)
    assert found.take_due_heartbeat(Instant(1000), 500) == 1
    return found


def confirmed(found: Lease, now: int) -> int | None:
    found.renew_if_confirmed(Instant(now), N1, QUORUM, LEASE_MS)
    return found.ends


def test_it_runs_from_the_sending_of_a_heartbeat_that_others_followed() -> None:
    found = lease()
    found.on_own_heartbeat(1)
    assert confirmed(found, 1010) is None
    found.on_peer_heartbeat(N2)
    assert confirmed(found, 1400) == 1000 + LEASE_MS
    assert found.is_valid(Instant(5999))
    assert not found.is_valid(Instant(6000))


def test_heartbeats_heard_before_mine_came_back_confirm_nothing() -> None:
    found = lease()
    found.on_peer_heartbeat(N2)
    found.on_peer_heartbeat(N3)
    found.on_own_heartbeat(1)
    assert confirmed(found, 1010) is None


def test_never_a_second_one_before_the_first_has_come_back() -> None:
    found = lease()
    assert found.take_due_heartbeat(Instant(9000), 500) is None
    found.on_own_heartbeat(1)
    assert found.take_due_heartbeat(Instant(1400), 500) is None
    assert found.take_due_heartbeat(Instant(1500), 500) == 2
    found.on_own_heartbeat(1)
    assert found.in_flight == 1500


def test_the_newest_confirmed_one_counts() -> None:
    found = lease()
    found.on_own_heartbeat(1)
    found.on_peer_heartbeat(N2)
    found.take_due_heartbeat(Instant(1500), 500)
    found.on_own_heartbeat(2)
    assert confirmed(found, 1510) == 1000 + LEASE_MS
    found.on_peer_heartbeat(N3)
    assert confirmed(found, 1600) == 1500 + LEASE_MS


def test_a_late_confirmation_gives_nothing() -> None:
    found = lease()
    found.on_own_heartbeat(1)
    found.on_peer_heartbeat(N2)
    assert confirmed(found, 1000 + LEASE_MS) is None


def test_it_never_shrinks() -> None:
    found = lease()
    found.ends = Instant(9000)
    found.on_own_heartbeat(1)
    found.on_peer_heartbeat(N2)
    assert confirmed(found, 1100) == 9000


def test_another_ring_begins_anew_but_the_right_stays() -> None:
    found = lease()
    found.on_own_heartbeat(1)
    found.on_peer_heartbeat(N2)
    confirmed(found, 1100)
    found.take_due_heartbeat(Instant(1500), 500)
    found.on_new_ring(Instant(1600))
    assert found.is_valid(Instant(1700))
    assert found.take_due_heartbeat(Instant(1600), 500) == 3
    found.on_own_heartbeat(2)
    assert found.in_flight == 1600, "a heartbeat from the previous ring is ignored"


def test_votes_not_heads() -> None:
    heavy = Quorum(RingId(4, N1), True, 3, {N1: 1, N2: 1, N3: 3})
    assert not heavy.is_reached_by({N1, N2})
    assert heavy.is_reached_by({N3})
    assert not Quorum().is_reached_by({N1, N2, N3}), "there is no quorum before votequorum's first report"
    device = Quorum(RingId(4, N1), True, 2, {N1: 1, N2: 1}, device=1)
    assert device.is_reached_by({N1})
    assert not device.is_reached_without_device({N1}), "a quorum device has no record of earlier views"
