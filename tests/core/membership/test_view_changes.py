"""When a member's Hello is overdue: core/membership/view_changes."""

from corolistener.core.machine import Core
from corolistener.core.membership import view_changes
from corolistener.core.model.config import Cluster, Config, ConfigId
from corolistener.core.model.view import RingId
from corolistener.core.protocol.events import QuorumChanged, RingChanged

RING = RingId(8, 1)


def test_the_wait_begins_with_the_first_quorum_report_of_a_ring():
    s = Core(Config(1, "boot", "run-1", Cluster(ConfigId(1), "lab", ()))).state
    s.group.ring_changed(RingChanged(RING, (1, 2)), 0)
    for now in (3000, 4000):
        s.pace.last_step = now
        list(view_changes.quorum_changed(s, QuorumChanged(RING, True)))
    assert s.group.hellos_due(2000) == [5000]
