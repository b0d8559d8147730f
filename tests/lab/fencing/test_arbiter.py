"""Real nodes whose heartbeat disk decides between two halves, with watchdogs and without agents. The witness watches."""

import contextlib
import json
import os
import signal

import pytest

from corolistener.client import connect_admin
from corolistener.errors import RequestRefused
from lab import disk as lab_disk
from lab.disk import QUICK, Manner
from lab.fencing.test_disk import all_move
from lab.install.test_init import INIT, fresh_machines, output_at_end, typed
from lab.machine import SHARED
from lab.pairs import TIMERS, goes_on, two_node_conf
from lab.stories import FENCING, await_settled, everything, holds_nothing, noted, status
from lab.vm_stories import vms
from lab.waiting import assert_stays, wait_for

BOTH = ("web", "own")


@pytest.fixture(autouse=True)
def can(machine_can):
    if reason := lab_disk.cannot():
        pytest.skip(f"no shared disk here: {reason}")


def state(node):
    return status(node).get("arbiter", {}).get("state")


def ready(*nodes):
    """Wait until either half could win, and the ledger has the longer lease. Return the master."""

    def so():
        seen = [status(node) for node in nodes]
        return all(each.get("arbiter", {}).get("state") == "ready" and each["ledger"]["committed"] for each in seen) and seen

    master = nodes[0].cluster.node(wait_for(so, "the arbiter is ready", every=0.2)[0]["master"])
    wait_for(lambda: status(master)["config"]["rewriting"] == "idle" and everything(master), "the master is settled")
    return master


@contextlib.contextmanager
def pair():
    """Provide two nodes with a VM each. They begin with two_node, as `init` and `join` make them.

    The loser must answer on the disk before its watchdog resets it, even if the lab's machine stalls that disk.
    """
    fencing = {"agent": None, "watchdog_timeout_ms": 30_000}
    with vms(2, conf=two_node_conf, timers=TIMERS, dogs=True, fencing=fencing, disk=QUICK) as made:
        ready(*made.cluster.nodes)
        for name, node in zip(BOTH, made.cluster.nodes, strict=True):
            made.start(name, node)
        yield made


def real_time_threads(node):
    threads = map(int, os.listdir(f"/proc/{node.pid('daemon')}/task"))
    found = []
    for thread in threads:
        with contextlib.suppress(ProcessLookupError):  # a worker has ended
            if os.sched_getparam(thread).sched_priority:
                found.append(thread)
    return found


def is_refused(made, node):
    def takes_nothing():
        runs_a_vm = any(node.name in made.witness.running_on(name) for name in BOTH)
        return holds_nothing(node) and not runs_a_vm and not node.quorate()

    wait_for(lambda: state(node) == "refused" and holds_nothing(node), f"{node.name} is refused")
    assert_stays(takes_nothing, f"{node.name} takes nothing", QUICK["stale_ms"] / 1000 + 1, every=0.3)


def test_a_split_has_one_winner_that_suspends_nothing_and_the_loser_never_goes_on():
    with pair() as made:
        n1, n2 = made.cluster.nodes
        made.cluster.disk.set(Manner.FAILS, n1, n2)
        wait_for(lambda: state(n1) == state(n2) == "not-ready", "both say that no half could win")
        assert "the tie-breaker is not ready" in n1.cli("check", check=False).stdout
        made.cluster.disk.set(Manner.WORKS, n1, n2)
        ready(n1, n2)
        assert "tie-breaker: the heartbeat disk is ready" in n2.cli("check", check=False).stdout

        n2.cut()
        goes_on(made, n1, *BOTH)
        assert made.proofs(n2) == {"disk"}
        assert not noted(n1, "lease-ended")
        assert status(n2)["arbiter"]["holders"] == [1]
        assert status(n2)["arbiter"]["without"] == [2]
        assert "held by n1, without n2" in n2.cli("disk", "status").stdout
        assert [n1.quorate(), n2.quorate()] == [True, False]

        n1.power_off()
        n2.heal()
        is_refused(made, n2)
        assert "corolistener recover --without n1" in n2.cli("status", check=False).stdout
        n1.power_on(start=True)
        ready(n1, n2)
        assert json.loads(n2.cli("disk", "status", "--json").stdout)["holders"] == []


def test_init_and_join_make_a_file_on_the_share_the_arbiter(make_cluster):
    def start(node):  # libvirtd runs already
        node.start_corosync()
        node.start_daemon()

    n1, n2 = fresh_machines(make_cluster, 2, hypervisor=True)
    with typed(n1, *INIT, "--vms", "test:///default", "--shared-storage", SHARED, start=start) as running:
        token = output_at_end(n1, running).partition("within an hour: ")[2].split()[0]
    with typed(n2, "join", n1.address, token=token, start=start) as running:
        output_at_end(n2, running)
    ready(n1, n2)
    assert "disk: a beat takes" in n2.cli("check", check=False).stdout
    with connect_admin(str(n2.path("/run/corolistener"))) as daemon, pytest.raises(RequestRefused, match="heartbeat disk"):
        daemon.register_quorum_device("mine", 1)

    n2.run(["sh", "-ec", f"mkdir /run/share; mount --bind {SHARED} /run/share; umount --lazy {SHARED}"])
    wait_for(lambda: "No such file" in status(n2)["arbiter"]["why"], "it notices the unmount")
    n2.run(["cp", "-a", "/run/share/.corolistener", SHARED])
    wait_for(lambda: "it is a copy" in status(n2)["arbiter"]["why"], "it refuses the copy below the mount point")
    n2.run(["mount", "--bind", "/run/share", SHARED])
    ready(n1, n2)

    n1.cli("disk", "format", f"{SHARED}/another")
    n1.cli("settings", "set", f"disk.device={SHARED}/another")
    all_move(n2, 1, 2)
    ready(n1, n2)
    n1.power_off()
    wait_for(lambda: everything(n2), "the other node takes over")


def test_the_arbiter_decides_between_halves_of_four_nodes_and_follows_their_number(make_cluster):
    cluster = make_cluster(nodes=4, daemons=True, settings={**FENCING, "disk": QUICK}, **TIMERS)
    n1, n2, n3, n4 = cluster.nodes
    await_settled(cluster, n1)
    ready(*cluster.nodes)
    cluster.split([n1, n2], [n3, n4])
    wait_for(lambda: state(n3) == state(n4) == "refused", "the master's half wins")
    wait_for(lambda: [node.quorate() for node in cluster.nodes] == [True, True, False, False], "only it has a quorum")
    wait_for(lambda: noted(n1, "ledger-alone") and everything(n1), "it goes on alone")
    assert len(real_time_threads(n1)) >= 3, "the loop, the sender and the voter"
    cluster.heal()
    ready(*cluster.nodes)
    for gone, rest in ((n4, (n1, n2, n3)), (n3, (n1, n2)), (n2, (n1,))):
        gone.stop_daemon()
        gone.power_off()
        wait_for(lambda it=rest: len(n1.membership().members) == len(it), "it has left the ring")
        n1.cli("node", "remove", gone.name)
        if len(rest) == 2:
            ready(*rest)
        else:
            wait_for(lambda: "device" not in n1.run(["corosync-cmapctl", "quorum."]).stdout, "the device is removed")
            wait_for(lambda: "Qdevice" not in n1.run(["corosync-quorumtool", "-s"]).stdout, "it is unregistered")
        assert f"Expected votes:   {max(len(rest), 3 * (len(rest) == 2))}" in n1.run(["corosync-quorumtool", "-s"]).stdout
    assert everything(n1)
    assert not noted(n1, "lease-ended")


def test_a_master_that_answers_just_after_a_synchronisation_stays(make_cluster):
    """The signals stand for a corosync that spins on the only core, while it waits for the daemon's vote."""
    cluster = make_cluster(nodes=4, daemons=True, settings={**FENCING, "disk": QUICK}, **TIMERS)
    n1, n2, n3, n4 = cluster.nodes
    await_settled(cluster, n1)
    ready(*cluster.nodes)
    n4.stop_daemon()
    n4.stop("corosync")
    cluster.wait_quorate([n1, n2, n3])
    views = noted(n2, "view")
    n1.send("daemon", signal.SIGSTOP)
    n4.start_corosync(wait=False)
    wait_for(lambda: "lost contact with quorum device" in n1.output("corosync"), "corosync waits no longer")
    assert_stays(lambda: not noted(n2, "absent"), "n2 waits for n1", 0.1)
    n1.send("daemon", signal.SIGCONT)
    wait_for(lambda: noted(n2, "view") != views, "the new ring has a view")
    assert not noted(n2, "absent")
    assert everything(n1)
