"""A fence agent's report is checked against knet's real counters. knet itself would keep a dead link for minutes here."""

from lab.agents import PROGRAM, Manner, Power, agent
from lab.cluster import Cluster
from lab.conftest import TOKEN_MS
from lab.fencing.test_fence import order

ONLY_PINGS = "table ip lossy { chain in { type filter hook input priority 0; udp length != 34 drop; }; }"
"""Without encryption, knet's pings and pongs have 26 bytes."""


def test_pings_alone_contradict_an_agent_and_silence_confirms_it(machine_can):
    settings = {"fencing": {"agent": [agent("n3", then="off")]}}
    with Cluster(3, token=TOKEN_MS, knet_ping_timeout=600_000, settings=settings) as cluster, Power(cluster) as power:
        cluster.start_corosync()
        cluster.wait_quorate()
        one, two, three = cluster.nodes
        for node in cluster.nodes:
            rule = ONLY_PINGS if node is three else ONLY_PINGS.replace("udp", f"ip saddr {three.address} udp")
            node.run(["nft", "-f", "-"], input=rule)
        cluster.wait_quorate([one, two])
        power.manner[3] = Manner.LIES
        assert order(one, "off", 3)[0] == ["failed", f"{PROGRAM} says that n3 is off, but a link to it is still connected"]
        three.cut(carrier=True)
        del power.manner[3]
        assert order(one, "off", 3)[0] == ["done", ""]
        assert one.run(["corosync-cmapctl", "-m", "stats", "-g", "stats.knet.node3.link0.connected"]).stdout.endswith("= 1\n")
