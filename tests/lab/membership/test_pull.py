"""A node with an old corosync.conf joins after `config pull`. Without it, corosync ends and the daemon fetches the file."""

import hashlib

import pytest

from lab.cluster import SEED, Cluster, Node, stays, wait_for
from lab.conftest import MakeCluster
from lab.stories import (
    CALM,
    CONF,
    FENCING,
    FULL,
    QUICK,
    READ_ONLY,
    conf_bytes,
    in_force,
    masters_in_log,
    noted,
    refused,
    service_changes,
    settled,
    status,
)

KEY = "/etc/corolistener/key"


def up(make_cluster: MakeCluster, **options: object) -> Cluster:
    """Return VMmanager's sample, settled with n4 as master."""
    cluster = make_cluster(daemons=True, **{"settings": FENCING, **CALM, **SEED, **options})
    settled(cluster, cluster.node(4))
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
    settled(cluster, n4)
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
    assert conf_bytes(n8) != text

    stays(lambda: status(n2).get("master") == status(n4).get("master") == 4, "the others go on", 2)
    n8.run(["mount", "-o", "remount,rw,bind", "/etc/corosync"])
    assert n8.cli("config", "pull").stdout.startswith("installed version 2")
    n8.start_corosync()
    settled(cluster, n4)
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
    settled(cluster, n4)
    in_force(cluster, 3)
    assert masters_in_log(n4) == [4]


def test_the_first_of_all_have_nobody_to_ask(make_cluster: MakeCluster) -> None:
    """All nodes start together: each reports that no node answered, and starts with its own file."""
    cluster = make_cluster(corosync=False, settings=FENCING, **CALM, **SEED)
    n8 = cluster.node(8)
    done = n8.cli("config", "pull")
    assert done.returncode == 0
    assert done.stdout == f"nobody answered; version 1:{sha(n8)} is here\n"
    assert [line.split(": ")[1] for line in done.stderr.splitlines()] == [cluster.node(2).address, cluster.node(4).address]
    for each in cluster.nodes:
        each.start_all(pull=True)
    settled(cluster, cluster.node(4))


def sha(node: Node) -> str:
    return hashlib.sha256(conf_bytes(node)).hexdigest()[:8]


def test_pull_asks_whoever_is_there(make_cluster: MakeCluster) -> None:
    """The same, a newer, an older version, other content: each gives its message, and only a newer version is installed."""
    cluster = up(make_cluster)
    n2, n8 = cluster.node(2), cluster.node(8)
    good = n8.corosync_conf
    assert n8.cli("config", "pull").stdout == f"version 1:{sha(n8)} is the newest there is\n"
    n8.corosync_conf = f"# mine\n{good}"
    done = n8.cli("config", "pull")
    assert "version 1 as well, but other content: the local file is kept" in done.stderr
    n8.corosync_conf = good.replace("config_version: 1", "config_version: 5")
    done = n8.cli("config", "pull")
    assert "the file here has version 5, the newest elsewhere 1" in done.stderr
    assert n8.config_version() == 5
    forced = n8.cli("config", "pull", "--from", n2.address, "--force")
    assert forced.stdout.startswith("installed version 1:")
    assert n8.corosync_conf == good


def test_pull_believes_only_who_has_the_key(make_cluster: MakeCluster) -> None:
    """A node without the right key gets no file. A node whose key others may read does not even ask."""
    cluster = up(make_cluster, **QUICK)
    n2, n8 = cluster.node(2), cluster.node(8)
    missed(cluster, n8)
    key = n8.path(KEY).read_text()
    n8.path(KEY).write_text("0" * 64 + "\n")
    done = n8.cli("config", "pull")
    assert done.returncode == 0, "a wrong key must not keep corosync from starting"
    assert done.stderr.count("the question was not made with this node's key") == 2
    assert n8.config_version() == 1
    assert n8.cli("config", "pull", "--from", n2.address, check=False).returncode == 1

    n8.path(KEY).chmod(0o644)
    assert "others may read or write this key" in refused(n8, "config", "pull", status=78)
    n8.path(KEY).unlink()
    assert "`corolistener config keygen`" in refused(n8, "config", "pull", status=78)
    n8.cli("config", "keygen")
    assert n8.path(KEY).stat().st_mode & 0o777 == 0o600
    assert "there is a key already" in refused(n8, "config", "keygen")
    n8.path(KEY).write_text(key)
    assert n8.cli("config", "pull").stdout.startswith("installed version 2")


def test_without_a_key_anywhere(make_cluster: MakeCluster) -> None:
    """Files are still distributed over the ring. The log and `check` report that no node can pull here."""
    cluster = make_cluster(settings=FENCING, **CALM, **SEED)
    for each in cluster.nodes:
        each.path(KEY).unlink()
    cluster.start_daemons()
    n4, n8 = cluster.node(4), cluster.node(8)
    settled(cluster, n4)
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
    """Wrong use, and no node that answers: one line, and an exit status that is not 0."""
    cluster = make_cluster(corosync=False, settings=FENCING, **CALM, **SEED)
    n2, n8 = cluster.node(2), cluster.node(8)
    done = n8.cli("config", "pull", "--from", n2.address, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert "nobody answered" in done.stdout
    assert "need --from" in refused(n8, "config", "pull", "--force")
    assert "this is no join token" in refused(n8, "config", "pull", "--from", n2.address, "--token", "x")
    n8.path(CONF).unlink()
    assert "`config pull --from ADDRESS` asks a member" in refused(n8, "config", "pull", status=78)
    n8.corosync_conf = "totem {\n"
    assert f"{CONF}:1: " in refused(n8, "config", "pull", status=78)


@pytest.mark.parametrize("disk", ["full", "read-only"])
def test_pull_onto_a_bad_disk(make_cluster: MakeCluster, disk: str) -> None:
    """One error line, exit status 1, and the old file is unchanged."""
    cluster = up(make_cluster, **QUICK)
    n8 = cluster.node(8)
    missed(cluster, n8)
    before = conf_bytes(n8)
    if disk == "full":
        n8.run(["sh", "-ec", FULL])
    else:
        n8.run(["sh", "-ec", READ_ONLY])
    said = refused(n8, "config", "pull")
    assert ("No space left on device" if disk == "full" else "Read-only file system") in said
    assert n8.run(["cat", CONF]).stdout.encode() == before
