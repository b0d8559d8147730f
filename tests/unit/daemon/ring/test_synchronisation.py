"""Which requests wait for the end of corosync's synchronisation, in whatever order its notifications are read."""

from concurrent.futures import wait

import pytest

from corolistener.daemon.ring.synchronisation import Synchronisation
from corolistener.host.threads import start_thread

LIMIT_S = 60


def is_held(request) -> bool:
    return not wait([request], 0.05).done


@pytest.mark.parametrize(
    "end", [lambda it: it.on_ring_synchronised(12), Synchronisation.reset], ids=["quorum", "corosync-lost"]
)
def test_an_older_connection_waits_for_the_newest_ring(end):
    rings = Synchronisation()
    older = rings.new_request_gate()
    rings.on_ring_announced(8)
    request = start_thread(older)
    rings.on_ring_announced(12)
    rings.on_ring_synchronised(8)
    assert is_held(request)
    end(rings)
    request.result(LIMIT_S)


def test_a_connection_is_served_only_in_the_ring_in_which_it_was_opened():
    rings = Synchronisation()
    rings.on_ring_announced(8)
    fresh = rings.new_request_gate()
    start_thread(fresh).result(LIMIT_S)
    rings.on_ring_announced(12)
    request = start_thread(fresh)
    assert is_held(request)
    rings.on_ring_synchronised(12)
    request.result(LIMIT_S)


def test_a_ring_that_is_read_after_its_quorum_holds_nothing():
    rings = Synchronisation()
    older = rings.new_request_gate()
    rings.on_ring_synchronised(8)
    rings.on_ring_announced(8)
    assert start_thread(older).result(LIMIT_S) is None


def test_the_thread_that_reports_the_end_does_not_wait_for_it():
    rings = Synchronisation()
    older = rings.new_request_gate()
    rings.on_ring_announced(8)
    assert older() is None
