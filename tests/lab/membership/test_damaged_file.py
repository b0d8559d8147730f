"""corosync loads a corosync.conf that only one node has. That node gives way, and no healthy node pays
(confchange/majority)."""

import re

from lab.cluster import Node, wait_for
from lab.conftest import MakeCluster
from lab.stories import noted, status
from lab.vm_stories import Vms, vms


def without(text: str, node: Node) -> str:
    return re.sub(rf"\tnode {{\n\t\tring0_addr: {re.escape(node.address)}\n.*?\t}}\n", "", text, flags=re.DOTALL)


def with_more_votes(text: str) -> str:
    return text.replace("nodeid: 3\n", "nodeid: 3\n\t\tquorum_votes: 5\n")


def with_a_key(text: str) -> str:
    return text.replace("totem {\n", f"totem {{\n\tcrypto_cipher: aes256\n\tcrypto_hash: sha256\n\tkey: {'k' * 256}\n")


def reload_damaged_file(made: Vms, damaged: str, by: Node) -> None:
    """Give n3 the file, and reload corosync. Return when n3 has given way, and the cluster is whole."""
    nodes = made.cluster.nodes
    n3 = made.node(3)
    assert damaged != n3.corosync_conf
    earlier = len(noted(n3, "config-outvoted"))
    connections = len(noted(n3, "corosync-connected"))
    n3.corosync_conf = damaged
    by.run(["corosync-cfgtool", "-R"], check=False)

    (line,) = wait_for(lambda: noted(n3, "config-outvoted")[earlier:], "n3 gives way")
    assert n3.path(re.findall(r"kept=(\S+)", line)[0]).read_text() == damaged
    if "corosync=restarted" in line:
        wait_for(lambda: len(noted(n3, "corosync-connected")) > connections, "its corosync runs again")
    wait_for(lambda: all(whole(node) for node in nodes), "all are members, with quorum")
    wait_for(lambda: len({node.corosync_conf for node in nodes}) == 1, "all have one file")
    made.runs_on("db", made.node(2))
    made.runs_on("web", n3)
    assert not made.power.switches
    assert [made.witness.starts(name) for name in ("db", "web")] == [1, 1]


def test_a_reload_of_a_damaged_file_fences_no_node(machine_can: None) -> None:
    """n1 is master. A ring without n2 could form within 1.5 s."""
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("db", n2)
        made.start("web", n3)
        for node in made.cluster.nodes:
            node.harmed = True
        reload_damaged_file(made, without(n3.corosync_conf, n2), by=n1)
        reload_damaged_file(made, with_a_key(n3.corosync_conf), by=n3)
        reload_damaged_file(made, with_more_votes(n3.corosync_conf), by=n1)


def whole(node: Node) -> bool:
    seen = status(node)
    return bool(seen.get("quorate")) and sum(each["member"] for each in seen["nodes"]) == 3


def test_corosync_does_not_start_with_a_file_that_lacks_a_node(make_cluster: MakeCluster) -> None:
    """`config pull` runs before every start. It learns of n2 only from the answer of n1."""
    cluster = make_cluster(daemons=True)
    _, n2, n3 = cluster.nodes
    wait_for(lambda: all(whole(node) for node in cluster.nodes), "all are members")
    n3.stop_daemon()
    n3.stop_corosync()
    good = n3.corosync_conf
    n3.corosync_conf = damaged = without(good, n2)
    said = n3.cli("config", "pull")
    assert "most nodes have other ring settings" in said.stderr
    assert n3.corosync_conf == good
    assert n3.path(said.stderr.split()[-1]).read_text() == damaged
