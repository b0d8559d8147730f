"""`leave`: a node takes itself out of a running cluster."""

import tomllib
from pathlib import Path

from corolistener.host.systemd import ALONE, UNITS
from lab.cluster import SEED, Cluster, wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import AUTHKEY, KEY, SETTINGS
from lab.stories import CALM, CONF, FENCING, await_settled, everything, holds_nothing, in_force, runtime_versions


def test_a_node_is_removed_for_good(make_cluster: MakeCluster) -> None:
    """The master leaves. The others go on, and the machine has no file of the cluster. The two others get two_node."""
    cluster = make_cluster(daemons=True, settings=FENCING, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    await_settled(cluster, n4)

    said = n4.cli("leave", "--remove", "--forget")
    assert "node 4 is removed from the cluster" in said.stdout
    assert "`corolistener config keygen --rotate`" in said.stdout
    assert "two nodes fail over only with fence agents or a quorum device" in said.stdout
    wait_for(lambda: everything(n2), "n2 is master")
    await_settled(cluster, n2, [n2, n8])
    assert b"nodeid: 4" not in in_force(cluster, n2.config_version(), [n2, n8])
    assert runtime_versions(n2).keys() == {2, 8}
    assert holds_nothing(n4)
    assert not [path for path in (CONF, SETTINGS, KEY, AUTHKEY, "/var/lib/corolistener") if n4.path(path).exists()]

    n2.cli("leave")
    wait_for(lambda: everything(n8), "n8 is master alone")


def test_systemd_does_not_restart_what_was_shut_down(rack: Cluster, package: Path) -> None:
    """Both units have Restart=always."""
    (host,) = rack.add_hosts(1)
    host.put(package, "/root")
    host.run(["dpkg", "--install", f"/root/{package.name}"])
    host.run(["corolistener", "init", "--yes"])
    daemon = host.show("corolistener", "MainPID")
    host.run(["systemctl", ALONE, "stop", "corosync"])
    host.run(["systemctl", ALONE, "start", "corosync"])
    host.run(["corolistener", "wait", "-q"])
    assert host.show("corolistener", "MainPID") == daemon, "a stop of corosync alone is no shutdown of the node"

    def stopped() -> bool:
        return {host.show(unit, "ActiveState")["ActiveState"] for unit in UNITS} <= {"inactive", "failed"}

    for door in ("corolistener leave --force --no-wait", "corosync-cfgtool -H"):
        host.run(["systemctl", "start", *UNITS])
        host.run(["corolistener", "wait", "-q"])
        host.run(["corosync-cmapctl", "-s", "cfg.shutdown_timeout", "u32", "60000"])
        host.run(door.split())
        wait_for(stopped, f"{door} stops both units")


def test_a_removed_nodes_fence_agents_reach_no_successor(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(daemons=True, settings=FENCING, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    await_settled(cluster, n4)
    rest = 'program = "/bin/false"\noptions = { plug = "{node}" }\n'
    agents = "".join(f"[[fencing.agent]]\nnodes = {each}\n{rest}" for each in ([8], [2, 4, 8]))
    n4.path("/tmp/agents.toml").write_text(agents)
    n4.cli("settings", "edit", "--file", "/tmp/agents.toml")

    def named() -> list[list[int | str]]:
        shared = tomllib.loads(n4.path("/etc/corolistener/corolistener.shared.toml").read_text())
        return [each["nodes"] for each in shared["fencing"]["agent"]]

    n8.power_off()
    await_settled(cluster, n4, [n2, n4])
    assert "fence agent still names" not in n4.cli("node", "remove", "8").stderr
    assert named() == [["removed-8"], [2, 4]]
    n2.cli("leave", "--remove")
    assert named() == [["removed-8"], [4]]
