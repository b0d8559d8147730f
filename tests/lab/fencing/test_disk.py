"""The heartbeat disk on three real nodes without fence agents and without watchdogs. The witness watches every story."""

import json
import signal

import pytest

from lab import disk as lab_disk
from lab.disk import DEVICE, QUICK, Manner, SharedDisk
from lab.install.test_init import INIT, fresh_machines, output_at_end, typed
from lab.machine import stat
from lab.stories import FENCING, PATIENT, assert_refused, await_settled, noted, status
from lab.stories import QUICK as TIMERS
from lab.vm_stories import vms
from lab.waiting import assert_stays, wait_for

NO_AGENT = {"agent": None}
STALE_S = QUICK["stale_ms"] / 1000


@pytest.fixture(autouse=True)
def can(machine_can):
    if reason := lab_disk.cannot():
        pytest.skip(f"no shared disk here: {reason}")


def slots(node):
    """Return the slots of `disk status` by node id."""
    return {each["id"]: each for each in json.loads(node.cli("disk", "status", "--json").stdout)["nodes"]}


def all_move(node, *ids):
    def so():
        return {nodeid: each["heartbeat"] for nodeid, each in slots(node).items()} == dict.fromkeys(ids, "moves")

    wait_for(so, f"the heartbeats of {ids} move")


def workers(node):
    return [each for each in node.processes() if any(word.endswith("rawworker.py") for word in each.argv)]


def test_a_node_that_is_cut_off_gives_its_vm_up_when_its_disk_is_back():
    with vms(fencing=NO_AGENT, disk=QUICK) as made:
        n1, n2, n3 = nodes = made.cluster.nodes
        disk = made.cluster.disk
        made.start("web", n3)
        disk.set(Manner.FAILS, n1, n2)
        disk.set(Manner.HANGS, n3)
        wait_for(lambda: noted(n1, "disk-gone"), "the master logs that all have lost the disk")
        assert "Input/output error" in n1.cli("check", check=False).stdout
        disk.set(Manner.WORKS, n1, n2)
        wait_for(lambda: noted(n1, "disk-path-lost", nodes=3), "the master names the node")
        assert made.witness.running_on("web") == ["n3"]
        assert not any(noted(node, "lease-ended") for node in nodes)

        disk.set(Manner.FAILS, n3)
        n3.cut()
        wait_for(lambda: noted(n1, "proof-missing", node=3), "the master logs it")
        made.witness.await_still("web")
        assert_stays(lambda: made.witness.running_on("web") == [] and not made.proofs(n3), "silence is no proof", STALE_S)

        disk.set(Manner.WORKS, n3)
        home = made.runs_on("web", n1, n2)
        assert made.witness.last_running("web", n3) <= made.witness.first_running("web", home)
        assert made.proofs(n3) == {"disk"}
        assert n3.on
        assert not n3.hypervisor.processes()
        assert slots(n1)[3]["record"]["given_up"]


def test_a_daemon_restarts_and_stops_while_its_write_hangs(make_cluster):
    settings = {"fencing": {**FENCING["fencing"], **PATIENT}, "disk": QUICK}
    cluster = make_cluster(daemons=True, settings=settings, **TIMERS)
    n1, _, n3 = cluster.nodes
    await_settled(cluster, n1)
    all_move(n1, 1, 2, 3)
    life = slots(n1)[3]["record"]["life"]
    cluster.disk.set(Manner.WRITES_HANG, n3)
    wait_for(lambda: cluster.disk.hanging(n3), "its write hangs")
    first = n3.pid("daemon")
    n3.send("daemon", signal.SIGKILL)
    assert stat(first) is None
    n3.start_daemon()
    wait_for(lambda: status(n3).get("master") == 1, "the next process is a member")
    wait_for(lambda: len(workers(n3)) == 4, "workers are left behind")
    assert_stays(lambda: len(workers(n3)) == 4, "but no more than four", STALE_S)
    n3.stop_daemon()
    assert n3.exits("daemon") == [0]

    cluster.disk.set(Manner.LATE, n3)
    wait_for(lambda: not workers(n3), "the workers end with their calls")
    cluster.disk.set(Manner.WORKS, n3)
    n3.start_daemon()
    all_move(n1, 1, 2, 3)
    n3.pause_daemon()
    cluster.disk.land(n3)
    assert slots(n1)[3]["record"]["life"] > life
    n3.resume_daemon()

    journal = n1.cli("journal", "save").stdout.split()[-1]
    assert "BeatDisk" in n1.cli("replay", journal, "--json").stdout


def test_the_disk_of_a_cluster_with_the_same_name_and_nodes_is_never_written(make_cluster):
    theirs = make_cluster(daemons=True, settings={"disk": QUICK}, **TIMERS)
    await_settled(theirs, theirs.node(1))
    theirs.node(1).cli("panic", "--reason", "any change gives the ledger its id")
    wait_for(lambda: b'"cluster":""' not in theirs.disk.cell(2 + 3 * 64 + 2), "their master has claimed it")
    assert "is changing" in assert_refused(theirs.node(2), "disk", "format", DEVICE, "--force", "--yes")
    content = theirs.disk.file.read_bytes()
    theirs.down()

    ours = make_cluster(settings={"disk": QUICK}, **TIMERS)
    node = ours.node(1)
    ours.disk.put(0, content)
    ours.start_daemons()
    await_settled(ours, node)
    wait_for(lambda: "belongs to another cluster" in node.cli("check", check=False).stdout, "check names the reason")
    assert_stays(lambda: ours.disk.file.read_bytes() == content, "the disk is not written", 4 * QUICK["beat_ms"] / 1000)
    node.cli("disk", "format", DEVICE, "--force", "--yes")
    all_move(node, 1, 2, 3)


def test_init_and_join_set_the_disk_up_and_slots_follow_the_nodelist(make_cluster, tmp_path):
    n1, n2, n3 = nodes = fresh_machines(make_cluster, 3)
    with SharedDisk(tmp_path) as disk:
        for node in nodes:
            node.path(DEVICE).symlink_to(disk.device(node))
        with typed(n1, *INIT, "--disk", DEVICE) as running:
            token = output_at_end(n1, running).partition("within an hour: ")[2].split()[0]
        for node in (n2, n3):
            with typed(node, "join", n1.address, token=token) as running:
                assert "with equal settings" in output_at_end(node, running)
        all_move(n3, 1, 2, 3)
        assert f"ok       disk: {DEVICE}: every node has a slot" in n3.cli("check", check=False).stdout
        for words, name in (
            (("add", "172.31.223.99", "--name", "spare"), b"spare"),
            (("edit", "spare", "--name", "renamed"), b"renamed"),
            (("remove", "renamed"), b""),
        ):
            n2.cli("node", *words)
            wait_for(lambda name=name: disk.cell(8).rstrip(b"\0") == name, f"the fourth slot has the name {name}")
        all_move(n1, 1, 2, 3)
