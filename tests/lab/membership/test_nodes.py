"""Nodes are added, edited and removed on a running cluster."""

import json
import re

from corolistener.core.model.levels import PROTOCOL
from lab.cluster import NETWORK, SEED, Cluster, Node, assert_stays, daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.stories import (
    CALM,
    CONF,
    FENCING,
    assert_refused,
    await_settled,
    conf_bytes,
    everything,
    holds_nothing,
    in_force,
    noted,
    runtime_versions,
    service_changes,
    status,
)

KEY, SETTINGS = "/etc/corolistener/key", "/etc/corolistener/corolistener.toml"
NEW = f"{NETWORK}.49"


def up(make_cluster: MakeCluster, **options: object) -> Cluster:
    """Return VMmanager's sample, settled with n4 as master."""
    cluster = make_cluster(daemons=True, **{"settings": FENCING, **CALM, **SEED, **options})
    await_settled(cluster, cluster.node(4))
    return cluster


def added(cluster: Cluster, at: Node, *facts: str) -> tuple[int, list[str], str]:
    """Run `node add` for a machine at NEW on `at`. Return its id, the words that pull the files there, and the token."""
    said = at.cli("node", "add", NEW, *facts).stdout
    found = re.search(r"^\S+ is in the nodelist\. On the new machine, as root:\n  corolistener join (.+)$", said, re.M)
    assert found, said
    (nodeid,) = wait_for(lambda: [each["id"] for each in status(at)["nodes"] if each["ip"] == NEW], "the node is listed")
    return nodeid, ["config", "pull", "--from", found[1], "--token", "-"], said.split()[-1]


def new_machine(cluster: Cluster, nodeid: int) -> Node:
    """Add a machine without key and corosync.conf, as after the installation of the distribution."""
    node = cluster.add_node(nodeid)
    node.path(CONF).unlink()
    node.path(KEY).unlink()
    return node


def expected_votes(node: Node) -> int:
    said = node.run(["corosync-quorumtool", "-s"], check=False).stdout
    return int(re.findall(r"^Expected votes: +(\d+)", said, re.MULTILINE)[0])


def test_a_fourth_node_is_added_and_removed(make_cluster: MakeCluster) -> None:
    """The node is added on a slave, pulls file, key and settings with the token, joins, and raises the expected votes."""
    cluster = up(make_cluster)
    n4, n8 = cluster.node(4), cluster.node(8)
    before = conf_bytes(n4)
    nodeid, words, token = added(cluster, n8, "--name", "new", "--priority", "50")
    assert nodeid == 3, "the lowest free id from 2"
    assert words == ["config", "pull", "--from", n8.address, "--token", "-"]
    in_force(cluster, 2)
    new = new_machine(cluster, nodeid)
    new.path(SETTINGS).unlink()
    pulled = new.run([daemon_argv()[0], *words], input=token).stdout.splitlines()
    assert pulled[0] == f"wrote {KEY}"
    assert pulled[1].startswith(f"wrote {SETTINGS}, copied from {n8.address}")
    assert pulled[2].startswith("installed version 2")
    assert new.path(SETTINGS).read_bytes() == n8.path(SETTINGS).read_bytes()
    assert new.path(KEY).read_bytes() == n8.path(KEY).read_bytes()
    assert new.path(KEY).stat().st_mode & 0o777 == 0o600
    new.start_all()
    await_settled(cluster, n4)
    after = in_force(cluster, 2)
    assert after == before.replace(b"config_version: 1", b"config_version: 2").replace(
        b"expected_votes: 3", b"expected_votes: 4"
    ).replace(b"\treplication: on\n\t}\n}\n", b"\treplication: on\n\t}\n" + entry(nodeid) + b"}\n")
    assert {expected_votes(each) for each in cluster.nodes} == {4}
    assert status(new)["node"]["name"] == "new"
    assert (status(new)["level"], status(new)["held_back_by"]) == (PROTOCOL, [])
    assert service_changes(cluster) == [("start", 4)]
    assert new.cli("check").returncode == 0

    new.write_settings(fencing={**FENCING["fencing"], "grace_ms": 1500})
    new.send("daemon", 1)
    name = status(new)["node"]["name"]
    said = f"fencing.grace_ms is 1500 on {name}, and 1000 here"
    wait_for(lambda: said in n4.cli("check").stdout, "`check` names the node and the key")
    assert new.cli("config", "pull", "--from", n8.address, "--settings").stdout.startswith(f"wrote {SETTINGS}")
    new.send("daemon", 1)
    wait_for(lambda: not status(n4)["differences"], "the settings are equal again")

    done = new.cli(*words, check=False, input=token)
    assert done.returncode == 1
    assert "was used" in done.stderr, "a token is good for one node"
    remove(cluster, new, before)


def entry(nodeid: int) -> bytes:
    """Return the nodelist entry of the new node, in the style of the other entries."""
    facts = f"\t\tring0_addr: {NEW}\n\t\tnodeid: {nodeid}\n\t\tname: new\n\t\tprio: 50\n"
    return f"\tnode {{\n{facts}\t}}\n".encode()


def remove(cluster: Cluster, new: Node, before: bytes) -> None:
    """Refused while the node runs, done once it has left. Quorum is as before, and the removed node cannot join again."""
    n2, n4, _ = members = cluster.others(new)
    assert "is running" in assert_refused(n2, "node", "remove", "new")
    new.stop_daemon()
    new.stop_corosync()
    wait_for(lambda: runtime_versions(n2).keys() == {2, 4, 8}, "the new node has left")
    n2.cli("node", "remove", "new")
    await_settled(cluster, n4, members)
    assert in_force(cluster, 3, members) == before.replace(b"config_version: 1", b"config_version: 3")
    assert {expected_votes(each) for each in members} == {3}
    assert service_changes(cluster) == [("start", 4)]

    done = new.cli("config", "pull", check=False)
    assert done.returncode == 1
    assert "was it removed from the cluster?" in done.stderr
    rings = len(noted(new, "ring"))
    new.start_corosync()
    new.start_daemon()
    wait_for(lambda: len(noted(new, "ring")) > rings, "the removed node runs alone")
    assert_stays(lambda: runtime_versions(n2).keys() == {2, 4, 8}, "and stays outside", 2)
    assert holds_nothing(new)
    assert everything(n4)


def test_a_node_gets_a_new_address(make_cluster: MakeCluster) -> None:
    """The master is stopped and renumbered. Only its address changes in the file, and the others' corosync keeps running."""
    cluster = up(make_cluster)
    n2, n4, n8 = cluster.nodes
    old = n4.address
    assert "`corolistener leave` on node 4" in assert_refused(n2, "node", "edit", "4", "--address", NEW)
    n2.cli("maintenance", "4", "on")
    n4.stop_daemon()
    n4.stop_corosync()
    await_settled(cluster, n2, [n2, n8])
    before = in_force(cluster, 2, [n2, n8])
    assert n8.address in assert_refused(n2, "node", "edit", "4", "--address", n8.address, status=78)
    assert "one address for each link" in assert_refused(n2, "node", "edit", "4", "--address", f"{NEW},10.9.9.9", status=78)

    assert f"node 4 has the address {NEW}" in n8.cli("node", "edit", "4", "--address", NEW).stdout
    expected = before.replace(f"ring0_addr: {old}".encode(), f"ring0_addr: {NEW}".encode())
    assert in_force(cluster, 4, [n2, n8]) == expected.replace(b"config_version: 2", b"config_version: 4")
    n4.ip(f"addr del {old}/24 dev vmbr0", f"addr add {NEW}/24 dev vmbr0")
    n4.start_all()
    await_settled(cluster, n2)
    in_force(cluster, 4)
    assert status(n4)["node"]["address"] == NEW
    assert [each["id"] for each in json.loads(n2.cli("node", "list", "--json").stdout) if each["maintenance"]] == [4]
    assert {expected_votes(each) for each in cluster.nodes} == {3}
    assert service_changes(cluster) == [("start", 4), ("stop", 4), ("start", 2)]
    n2.cli("node", "edit", "4", "--address", NEW, "--priority", "7")
    in_force(cluster, 5)
