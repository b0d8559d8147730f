"""The daemon's own requests to corosync: ending corosync on a member."""

import sys

from lab.cluster import Cluster

PROGRAM = """
import asyncio, sys
from corolistener.core.protocol.actions import KillNode, Until
from corolistener.core.model.view import RingId
from corolistener.daemon.ring.membership import Membership
from corolistener.errors import EffectError
from corolistener.ids import Instant, NodeId, Ticket

one = NodeId(1)
action = KillNode(Ticket(1), NodeId(int(sys.argv[1])), Until(RingId(1, one), Instant(0)))
try:
    print(asyncio.run(Membership(lambda events: None, lambda timers: None, None).perform(action)).result.value)
except EffectError as error:
    print(error)
"""


def asked(cluster: Cluster, other: int) -> str:
    return str(cluster.node(1).run([sys.executable, "-c", PROGRAM, str(other)]).stdout).strip()


def test_without_corosync_here_it_fails(make_cluster) -> None:
    cluster = make_cluster(nodes=2)
    one = cluster.node(1)
    one.stop_corosync()
    assert asked(cluster, 2).startswith("KillNode: ")
    assert cluster.node(2).pid("corosync") is not None
