"""`-l` and `check` with a real corosync and without a daemon."""

import subprocess
from collections.abc import Iterator

import pytest

from lab.cluster import SEED, Cluster, cannot, wait_for


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    if reason := cannot():
        pytest.skip(f"no lab here: {reason}")
    with Cluster(**SEED) as cluster:
        cluster.start_corosync()
        cluster.wait_quorate()
        yield cluster


def rows(done: subprocess.CompletedProcess[str]) -> list[tuple[str, ...]]:
    """Return id, status and role of each row."""
    return [(row[0], row[2], row[3]) for row in (line.split() for line in done.stdout.splitlines()[3:])]


def levels(done: subprocess.CompletedProcess[str], topic: str) -> set[str]:
    return {line.split()[0] for line in done.stdout.splitlines() if line[9:].startswith(topic + ":")}


def test_check_knows_the_machine(cluster: Cluster) -> None:
    done = cluster.nodes[1].cli("check", check=False)
    assert done.returncode == 0, done.stdout
    expected = {"corosync.conf": "ok", "corosync": "ok", "node": "ok", "versions": "ok", "lease": "ok", "key": "ok"}
    for topic, level in expected.items():
        assert level in levels(done, topic)
        assert "error" not in levels(done, topic)
    assert "this is node 4, id 4, 172.31.223.47, priority 100" in done.stdout
    assert "timers of corosync)" in done.stdout


def test_who_leaves_and_what_is_left(cluster: Cluster) -> None:
    """This must be the last test of the file: it stops one corosync after the other."""
    n2, n4, n8 = cluster.nodes
    n4.stop_corosync()
    wait_for(lambda: rows(n2.cli("-l"))[1] == ("4", "left", "-"), "node 4 is seen to have left")
    assert rows(n2.cli("-l")) == [("2", "joined", "?"), ("4", "left", "-"), ("8", "joined", "?")]
    n8.stop_corosync()
    alone = [("2", "joined", "-"), ("4", "left", "-"), ("8", "left", "-")]
    wait_for(lambda: rows(n2.cli("-l")) == alone, "without quorum nobody is master")
    n2.stop_corosync()
    done = n2.cli("-l", check=False)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1)
    assert "`systemctl start corosync`" in done.stderr
    done = n2.cli("check", check=False)
    assert (done.returncode, levels(done, "corosync")) == (1, {"error"})
    assert "timers of corosync.conf)" in done.stdout
