"""A node with an old corosync.conf joins after `config pull`. Without it, corosync ends and the daemon fetches the file."""

from lab.cluster import SEED, Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.stories import (
    CALM,
    CONF,
    FENCING,
    QUICK,
    READ_ONLY,
    assert_refused,
    await_settled,
    in_force,
    masters_in_log,
    noted,
    service_changes,
    status,
)

KEY = "/etc/corolistener/key"


def up(make_cluster: MakeCluster, **options: object) -> Cluster:
    """Return VMmanager's sample, settled with n4 as master."""
    cluster = make_cluster(daemons=True, **{"settings": FENCING, **CALM, **SEED, **options})
    await_settled(cluster, cluster.node(4))
    return cluster


def missed(cluster: Cluster, away: Node) -> bytes:
    """Power `away` off, raise the version to 2, power it on without starting anything. Return the file in force."""
    others = cluster.others(away)
    away.power_off()
    wait_for(lambda: all(noted(each, "left", node=away.nodeid) for each in others), f"{away.name} is lost")
    others[0].cli("node", "edit", "2", "--priority", "97")
    text = in_force(cluster, 2, others)
    away.power_on()
    assert away.config_version() == 1
    return text


def test_with_pull_it_joins(make_cluster: MakeCluster) -> None:
    """The normal start by systemd is enough: corosync never ends, and the other nodes are not affected."""
    cluster = up(make_cluster, **QUICK)
    n4, n8 = cluster.node(4), cluster.node(8)
    text = missed(cluster, n8)
    n8.start_all(pull=True)
    await_settled(cluster, n4)
    assert in_force(cluster, 2) == text
    assert "installed version 2" in n8.output("corosync")
    assert n8.exits("corosync") == []
    assert n8.path(f"{CONF}.1").exists()
    assert masters_in_log(n4) == [4]
    assert service_changes(cluster) == [("start", 4)]


def test_without_pull_corosync_ends(make_cluster: MakeCluster) -> None:
    """The file cannot be written. Our log says so, and `check` says what to do. After that, the node joins."""
    cluster = up(make_cluster, **QUICK)
    n2, n4, n8 = cluster.nodes
    text = missed(cluster, n8)
    n8.run(["sh", "-ec", READ_ONLY])
    n8.start_corosync(pull=False)
    n8.start_daemon()
    wait_for(lambda: n8.exits("corosync"), "corosync ends")
    assert "Received config version (2) is different than my config version (1)" in n8.output("corosync")
    said = wait_for(lambda: noted(n8, "config-behind", version=1, newest=2), "the daemon says why, and what to do")
    assert "`corolistener config pull`, then `systemctl start corosync`" in said[-1]
    assert "Read-only file system" in said[-1]
    found = n8.cli("check", check=False)
    assert found.returncode == 1
    line = next(line for line in found.stdout.splitlines() if line.startswith("error    versions: "))
    assert "version 1, but 2 on node" in line
    assert "`corolistener config pull`, then start corosync" in line
    assert "Read-only file system" in assert_refused(n8, "config", "pull")
    assert n8.config_version() == 1
    assert status(n2)["master"] == status(n4)["master"] == 4

    n8.run(["mount", "-o", "remount,rw,bind", "/etc/corosync"])
    assert n8.cli("config", "pull").stdout.startswith("installed version 2")
    n8.start_corosync()
    await_settled(cluster, n4)
    assert in_force(cluster, 2) == text
    assert masters_in_log(n4) == [4]


def test_a_stale_node_that_starts_again_and_again(make_cluster: MakeCluster) -> None:
    """A corosync that restarts again and again does not block the others' group. Its daemon ends the loop.

    Such a node can cause two ring changes with no heartbeat between them. The default lease covers only one, so it is doubled.
    """
    cluster = up(make_cluster, settings={"fencing": FENCING["fencing"] | {"lease_ms": 8400}}, **QUICK)
    n2, n4, n8 = cluster.nodes
    missed(cluster, n8)
    n8.start("corosync", ["corosync", "-f"], restart="always", delay_s=0.5, burst=100)
    wait_for(lambda: len(n8.exits("corosync")) >= 4, "corosync has ended four times")
    n2.cli("node", "edit", "2", "--priority", "96")
    in_force(cluster, 3, [n2, n4])
    n8.start_daemon()
    said = wait_for(lambda: noted(n8, "config-behind", newest=3), "the daemon has seen the newer file")
    assert "the file was fetched" in said[-1]
    await_settled(cluster, n4)
    in_force(cluster, 3)
    assert masters_in_log(n4) == [4]


def test_without_a_key_anywhere(make_cluster: MakeCluster) -> None:
    """Files are still distributed over the ring. The log and `check` report that no node can pull here."""
    cluster = make_cluster(settings=FENCING, **CALM, **SEED)
    for each in cluster.nodes:
        each.path(KEY).unlink()
    cluster.start_daemons()
    n4, n8 = cluster.node(4), cluster.node(8)
    await_settled(cluster, n4)
    n8.cli("node", "edit", "8", "--name", "eight")
    in_force(cluster, 2)
    said = noted(n8, "config-pull-unavailable")
    assert "config keygen" in said[0]
    found = n8.cli("check", check=False)
    assert found.returncode == 1
    assert any(line.startswith("error    key: ") for line in found.stdout.splitlines())
    done = n8.cli("node", "add", "172.31.223.49")
    assert "no shared key on this node" in done.stderr
    assert "corolistener config pull --from ADDRESS-OF-A-MEMBER" in done.stdout


def test_pull_from_nobody(make_cluster: MakeCluster) -> None:
    """Wrong use, and no node that answers: one line each."""
    cluster = make_cluster(corosync=False, settings=FENCING, **CALM, **SEED)
    n2, n8 = cluster.node(2), cluster.node(8)
    done = n8.cli("config", "pull", "--from", n2.address, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert "nobody answered" in done.stdout
    assert n8.cli("config", "pull").stdout.startswith("nobody answered"), "the first node of all starts with its own file"
    assert "need --from" in assert_refused(n8, "config", "pull", "--force")
    assert "this is no join token" in assert_refused(n8, "config", "pull", "--from", n2.address, "--token", "x")
    n8.path(CONF).unlink()
    assert "`config pull --from ADDRESS` asks a member" in assert_refused(n8, "config", "pull", status=78)
    n8.corosync_conf = "totem {\n"
    assert f"{CONF}:1: " in assert_refused(n8, "config", "pull", status=78)
