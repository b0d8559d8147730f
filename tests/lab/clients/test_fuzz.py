"""Broken requests on every socket of a real daemon: one clear answer each, no memory growth, and decisions continue."""

from searches.fuzz.run import real

from corolistener.client import connect
from lab.conftest import MakeCluster
from lab.stories import CALM, FENCING, await_settled, everything, noted, status

REQUESTS = 1500
"""scripts/fuzz sends more."""
SEED = 20261130


def test_a_real_daemon_answers_every_broken_request(make_cluster: MakeCluster) -> None:
    """The daemon is the master of three nodes. It keeps its lease and its duties, and all nodes agree afterwards."""
    cluster = make_cluster(daemons=True, settings={**FENCING, "control": {"group": "nogroup"}}, **CALM)
    n1 = cluster.node(1)
    await_settled(cluster, n1)
    daemon = n1.pid("daemon")
    assert daemon is not None
    with connect(str(n1.path("/run/corolistener"))) as client:
        client.request(
            "events", {"most": 1, "local": True}
        )  # SQLite keeps the first reader's descriptor open for later readers
    found = real(n1.path("/run/corolistener"), daemon, n1.path("/var/log/corolistener.log"), REQUESTS, SEED)
    print(found)
    assert found.codes["ok"] > REQUESTS / 40
    assert found.codes["bad-request"] > REQUESTS / 40
    n1.cli("recover", check=False)  # in case a request started a panic and no later one ended it
    await_settled(cluster, n1)
    assert everything(n1)
    assert status(n1)["config"]["version"] == 1
    for node in cluster.nodes:
        assert noted(node, "lease-ended") == []
        assert noted(node, "control-error") == []
        assert status(node)["bad_messages"] == 0
