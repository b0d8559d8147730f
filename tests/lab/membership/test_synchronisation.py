"""While corosync synchronises a ring, an unread request makes it spin. A paused quorum device keeps it in that phase."""

import signal
import sys
from functools import partial

import pytest

from lab import qdevice
from lab.cluster import Cluster, Node, assert_stays, wait_for
from lab.stories import FENCING, QUICK, await_settled, everything

WAITS = "waiting for quorum device"
CALLERS = """
import asyncio
from corolistener.core.protocol.events import QuorumChanged, RingChanged
from corolistener.corosync import cfg, cmap, cpg, quorum, votequorum
from corolistener.daemon.process.log import Log
from corolistener.daemon.ring.membership import Membership
from corolistener.effects.peer.hearing import Hearing
from corolistener.host.threads import run_in_thread, start_thread

async def main():
    events = asyncio.Queue()
    membership = Membership(lambda found: [events.put_nowait(each) for each in found], lambda timers: None, Log("/tmp/log"))
    connection = asyncio.create_task(membership.keep_connected())
    while not isinstance(await events.get(), QuorumChanged):
        pass
    values, nodes, group, quorate, votes = cmap.Cmap(), cfg.Cfg(), cpg.Cpg(), quorum.Quorum(), votequorum.VoteQuorum()
    print("connected", flush=True)
    while not (isinstance(event := await events.get(), RingChanged) and event.nodes == (1,)):
        pass
    held = [start_thread(call) for call in (values.keys, nodes.local_get, group.local_nodeid, quorate.getquorate)]
    await run_in_thread(lambda: votes.getinfo(0))
    await Hearing().is_node_heard(2)
    print("votes and links are known", flush=True)
    await asyncio.gather(*map(asyncio.wrap_future, held))
    print("all are answered", flush=True)

asyncio.run(main())
"""


@pytest.fixture
def cluster(make_cluster) -> Cluster:
    conf = partial(qdevice.conf, timeouts=(20_000, 120_000))
    made = make_cluster(corosync=False, nodes=2, conf=conf, settings=FENCING, **QUICK)
    device = qdevice.Qnetd(made)
    for node in made.nodes:
        node.start_corosync(wait=True)
        qdevice.start(node)
    device.await_votes()
    made.wait_quorate()
    return made


def unread(node: Node) -> list[str]:
    """Return the services of corosync that have a socket with an unread request."""
    sockets = [line.split() for line in node.run(["ss", "-Hx"]).stdout.splitlines()]
    services = [(words[4].strip("@"), int(words[2])) for words in sockets if words[4].startswith("@")]
    assert "cmap" in dict(services)
    return [name for name, waiting in services if waiting and name != "votequorum"]


def begin_a_long_synchronisation(node: Node, lost: Node) -> None:
    before = node.output("corosync").count(WAITS)
    node.send("qdevice", signal.SIGSTOP)
    lost.power_off()
    wait_for(lambda: node.output("corosync").count(WAITS) > before, "corosync waits for the device")


def test_the_daemon_leaves_no_request_unread(cluster: Cluster) -> None:
    n1, n2 = cluster.nodes
    cluster.start_daemons()
    await_settled(cluster, n1)
    begin_a_long_synchronisation(n1, n2)
    assert_stays(lambda: not unread(n1), "corosync has read every request", 3, every=0.2)
    n1.send("qdevice", signal.SIGCONT)
    wait_for(lambda: n1.quorate() and everything(n1), "n1 goes on")


def test_older_connections_wait_but_votes_and_links_are_answered(cluster: Cluster) -> None:
    n1, n2 = cluster.nodes
    n1.start("callers", [sys.executable, "-c", CALLERS])
    wait_for(lambda: "connected" in n1.output("callers"), "the program is connected")
    begin_a_long_synchronisation(n1, n2)
    wait_for(lambda: "votes and links are known" in n1.output("callers"), "a fence could go on")
    assert_stays(lambda: not unread(n1), "corosync has read every request", 1, every=0.2)
    assert "all are answered" not in n1.output("callers")
    n1.send("qdevice", signal.SIGCONT)
    wait_for(lambda: "all are answered" in n1.output("callers"), "the requests that waited are sent")
