"""`config qdevice`: two nodes that `init` and `join` made get a real quorum device, and lose it again. `init --qdevice`."""

import pytest

from corolistener.core.protocol.log_codes import NoteCode
from corolistener.coroconf.rewrite import without_device
from lab import qdevice
from lab.cluster import Node, daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import DISTRIBUTIONS, INIT, found_cluster, fresh_machines, output_at_end, typed
from lab.membership.test_config import put
from lab.pairs import survivable
from lab.stories import assert_refused, await_settled, everything, in_force, master_is, noted, status


def test_two_fresh_nodes_get_a_quorum_device(make_cluster: MakeCluster) -> None:
    n1, n2 = fresh_machines(make_cluster, 2)
    cluster = n1.cluster
    words, token = found_cluster(n1)
    with typed(n2, *words, token=token) as running:
        assert "corolistener config qdevice" in output_at_end(n2, running), "`join` says what is missing"
    assert not [line for node in cluster.nodes for line in noted(node, "ledger-waits")]
    assert not survivable(n2, n1)

    device, add = qdevice.Qnetd(cluster, at_boot=False), ("config", "qdevice", qdevice.ADDRESS)
    assert "corosync-qdevice-net-certutil" in assert_refused(n2, *add)
    assert "does corosync-qnetd run there?" in assert_refused(n2, *add, "--no-tls", "--port", "5404")
    assert "must run on another machine" in assert_refused(n2, "config", "qdevice", n1.address)
    assert "systemctl restart corosync-qdevice" in n2.cli(*add, "--no-tls").stdout
    in_force(cluster, n2.config_version())
    for node in (n1, n2):
        assert "the quorum device does not vote" in n1.cli("plan", "--lose", "n1", check=False).stdout
        qdevice.start(node)
        node.at_boot.append(qdevice.start)
        device.await_votes(node)
    wait_for(lambda: survivable(n1, n1) and survivable(n1, n2), "either node could be lost")
    assert status(n1)["lease"]["ms_left"] < 10_000

    n1.power_off()  # within the time in which other changes are rolled back
    master_is(cluster, n2)
    assert "model: net" in n2.corosync_conf
    assert "first start or remove n1" in assert_refused(n2, "config", "qdevice", "--remove")
    n1.power_on(start=True)
    await_settled(cluster, n2)

    device.stop()
    wait_for(lambda: "the quorum device does not vote" in n2.cli("check", check=False).stdout, "`check` misses the device")
    assert everything(n2)
    n2.cli("config", "qdevice", "--remove")
    assert b"two_node: 1" in in_force(cluster, n2.config_version())
    for node in (n1, n2):
        node.stop("qdevice")
    n2.stop_daemon()
    n2.power_off()
    master_is(cluster, n1)


def join(node: Node, member: Node, token: str) -> None:
    with typed(node, "join", member.address, token=token) as running:
        assert "run corosync-qdevice whenever corosync runs" in output_at_end(node, running)
    wait_for(lambda: survivable(member, node) and survivable(node, member), "either node could be lost")


@pytest.mark.long
def test_init_and_join_use_a_fresh_qnetd_and_a_dead_host_is_replaced(make_cluster: MakeCluster) -> None:
    n1, n2, n3 = fresh_machines(make_cluster, 3)
    cluster = n1.cluster
    device = qdevice.Qnetd(cluster, fresh=True)
    init = (*INIT, "--qdevice", qdevice.ADDRESS)
    device.stop()
    for words, why in ((init, "does corosync-qnetd run there?"), ((*INIT, "--qdevice", n1.address), "is this machine")):
        with typed(n1, *words) as running:
            (line,) = output_at_end(n1, running, 1).splitlines()
        assert why in line
    assert n1.corosync_conf == DISTRIBUTIONS

    device.start()
    with typed(n1, *init) as running:
        token = output_at_end(n1, running).split()[-1]
    again = n1.run([daemon_argv()[0], *init])
    assert "no file is changed" in again.stdout
    assert "not applied" not in again.stderr

    join(n2, n1, token)

    for node in (n1, n2, n3):
        node.power_off()
    for node in (n1, n2):
        node.power_on(start=True)
    master_is(cluster, n1)
    wait_for(lambda: survivable(n2, n1), "n1 could be lost")
    n1.power_off()
    master_is(cluster, n2)
    assert "join another node" in n2.cli("node", "remove", "n1").stdout
    n2.cli("fence", "--confirm", "1")  # these nodes have no watchdog
    wait_for(lambda: noted(n2, NoteCode.DISMISSED.value), "the ledger no longer counts n1")
    n3.power_on(start=False)
    join(n3, n2, n2.run([daemon_argv()[0], "init", "--yes"]).stdout.split()[-1])
    n2.cli("leave", "--remove", "--forget", "--yes")
    n2.power_off()
    master_is(cluster, n3)


@pytest.mark.long
def test_a_host_outlives_both_its_peer_and_qnetd(make_cluster: MakeCluster) -> None:
    n1, n2 = fresh_machines(make_cluster, 2)
    device = qdevice.Qnetd(n1.cluster, fresh=True)
    with typed(n1, *INIT, "--qdevice", qdevice.ADDRESS) as running:
        token = output_at_end(n1, running).split()[-1]
    join(n2, n1, token)
    n1.power_off()
    master_is(n2.cluster, n2)
    n2.cli("fence", "--confirm", "1")
    wait_for(lambda: noted(n2, "ledger-alone"), "n2 goes on alone")
    losses = noted(n2, "quorum-lost")
    device.stop()
    wait_for(lambda: not qdevice.votes(n2), "the device's vote is gone")
    assert "config push" in assert_refused(n2, "node", "remove", "n1")

    n2.cli("config", "push", put(n2, without_device(n2.corosync_conf.encode())))
    n2.stop("qdevice")
    assert "rolled back" not in n2.cli("node", "remove", "n1").stdout
    wait_for(lambda: noted(n2, NoteCode.DISMISSED.value), "the ledger no longer counts n1")
    n2.cli("node", "edit", "n2", "--priority", "7")
    assert noted(n2, "quorum-lost") == losses
    assert everything(n2)


def test_a_namesake_gets_no_place_at_qnetd(make_cluster: MakeCluster) -> None:
    first, second = fresh_machines(make_cluster, 2)
    qdevice.Qnetd(first.cluster)
    with typed(first, *INIT, "--qdevice", qdevice.ADDRESS) as running:
        output_at_end(first, running)
    init = [daemon_argv()[0], "init", "--dry-run", "--qdevice", qdevice.ADDRESS]
    assert "serves a cluster named lab already" in second.run([*init, "--name", "lab"], check=False).stderr
    assert second.run(init).stdout != second.run(init).stdout, "equal host names give different names"
    assert qdevice.votes(first)
    assert not noted(first, "quorum-lost")


SYSTEMCTL = """
for each in systemd logrotate.d tmpfiles.d; do [ ! -L /etc/$each ] || rm /etc/$each; done
mkdir -p /run/systemd/system; mount -t tmpfs tools /usr/local/sbin; cd /usr/local/sbin
printf '#!/bin/sh\\necho "$*" >>/tmp/calls\\ncase $1 in is-*) test -e /tmp/runs; esac\\n' >systemctl; chmod +x systemctl
"""
"""A systemd that starts nothing, and notes its calls."""


def test_an_init_without_a_vote_stops_the_client_that_it_has_started(make_cluster: MakeCluster) -> None:
    (node,) = fresh_machines(make_cluster, 1)
    qdevice.Qnetd(node.cluster)
    node.run(["sh", "-ec", SYSTEMCTL])

    def last_calls() -> list[str]:
        done = node.run([daemon_argv()[0], *INIT, "--qdevice", qdevice.ADDRESS, "--timeout", "0.1"], check=False)
        assert done.returncode == 3, done
        return [each.split()[0] for each in node.path("/tmp/calls").read_text().splitlines() if "qdevice" in each][-3:]

    assert last_calls() == ["start", "stop", "disable"]
    assert last_calls() == ["start", "stop", "disable"]
    node.path("/tmp/runs").touch()
    assert last_calls()[-1] == "start", "the client of an established node stays"
