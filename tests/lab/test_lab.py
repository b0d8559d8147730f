"""The lab itself: the functions that the other lab tests rely on."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from corolistener.daemon.node.node import NOTES_S
from lab import node as lab_node
from lab.cluster import CHECKOUT, CLOUD_IP, CLOUD_IP6, Cluster, LabError, sweep, wait_for
from lab.machine import asleep

GRATUITOUS = """
import socket, struct, sys
device = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
device.bind(("vmbr0", 0))
mac, ip = device.getsockname()[4], socket.inet_aton(sys.argv[1])
device.send(bytes([255] * 6) + mac + struct.pack("!HHHBBH6s4s6s4s", 0x806, 1, 0x800, 6, 4, 1, mac, ip, bytes(6), ip))
"""
OWNER = """
import os, sys, time
sys.path.insert(0, sys.argv[1])
from lab.cluster import Cluster
cluster = Cluster(nodes=2).up()
cluster.node(1).start("steady", ["sleep", "1000"], restart="always")
inits = [cluster.bridge, *(node.init for node in cluster.nodes)]
print(*(init.pid for init in inits), flush=True)
time.sleep(1000)
"""
KINDS = ("net", "mnt", "pid", "uts", "ipc")


def mounts_and_links() -> tuple[str, str]:
    """Return the state of the real machine that a lab must not change."""
    links = subprocess.run(["ip", "-o", "link"], capture_output=True, text=True, check=True).stdout
    return Path("/proc/self/mounts").read_text(), links


@pytest.fixture
def namespaces():
    """`namespaces(pid)` returns the namespaces of a process. They stay open until the end of the test, because a lab that runs
    at the same time could get the number of a closed one."""
    kept = []

    def of(pid):
        opened = [os.open(f"/proc/{pid}/ns/{kind}", os.O_RDONLY) for kind in KINDS]
        kept.extend(opened)
        return {os.readlink(f"/proc/self/fd/{each}") for each in opened}

    yield of
    for each in kept:
        os.close(each)


def in_use() -> set[str]:
    """Return every namespace that contains a process."""
    found = set()
    for name in os.listdir("/proc"):
        for kind in KINDS:
            try:
                found.add(os.readlink(f"/proc/{name}/ns/{kind}"))
            except OSError:
                pass
    return found


def test_power_off_leaves_nothing_alive(make_cluster, namespaces):
    cluster = make_cluster()
    node = cluster.node(1)
    node.popen(["sleep", "1000"])
    wait_for(lambda: any(process.argv[:1] == ("sleep",) for process in node.processes()), "sleep runs")
    node.run(["kill", "-STOP", str(next(process.inner for process in node.processes() if process.argv[:1] == ("sleep",)))])
    pids, spaces = [process.pid for process in node.processes()], namespaces(node.init.pid)
    assert any(process.argv[:1] == ("corosync",) for process in node.processes())
    node.power_off()
    assert not node.on
    assert node.processes() == []
    assert not [pid for pid in pids if Path(f"/proc/{pid}/cmdline").exists() and Path(f"/proc/{pid}/cmdline").read_text()]
    assert not in_use() & spaces
    cluster.wait_quorate(cluster.others(node))


def test_power_on_is_a_new_boot(make_cluster):
    cluster = make_cluster(nodes=1, corosync=False)
    node = cluster.node(1)
    before = node.run(["cat", "/proc/sys/kernel/random/boot_id"]).stdout.strip()
    node.run(["touch", "/tmp/gone", "/run/gone", "/dev/shm/gone", "/etc/corosync/kept", "/var/lib/corolistener/kept"])
    node.power_off()
    node.power_on()
    after = node.run(["cat", "/proc/sys/kernel/random/boot_id"]).stdout.strip()
    assert after == node.boot_id != before
    left = node.run(["ls", "/tmp", "/run", "/dev/shm", "/etc/corosync", "/var/lib/corolistener"]).stdout.split()
    assert "gone" not in left
    assert left.count("kept") == 2


def test_down_leaves_nothing(machine_can, namespaces):
    before = mounts_and_links()
    with Cluster() as cluster:
        cluster.start_corosync()
        cluster.wait_quorate()
        station = cluster.add_station()
        spaces = set().union(*(namespaces(node.init.pid) for node in cluster.nodes))
        pids = {node.init.pid for node in [*cluster.nodes, station]} | {cluster.bridge.pid}
        directory = cluster.directory
    assert not spaces & in_use()
    assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]
    assert not directory.exists()
    assert mounts_and_links() == before


def test_two_clusters_side_by_side(make_cluster):
    one, two = make_cluster(), make_cluster(nodes=2)
    one.node(1).power_off()
    one.wait_quorate(one.others(one.node(1)))
    two.wait_quorate()


def test_units_restart_as_systemd_would(make_cluster):
    node = make_cluster(nodes=1, corosync=False).node(1)
    node.start("failing", ["sh", "-c", "exit 3"], restart="on-failure", before=["echo", "before"], burst=3, delay_s=0)
    wait_for(lambda: node.exits("failing") == [3, 3, 3], "three starts")
    assert node.output("failing").split() == ["before"] * 3
    node.start("steady", ["sleep", "1000"], restart="always")
    first = node.pid("steady")
    node.send("steady", 9)
    wait_for(lambda: node.pid("steady") not in (first, None), "it came back")
    assert node.exits("steady") == [137]
    node.stop("steady")
    assert node.pid("steady") is None


def test_a_unit_that_was_stopped_does_not_run(make_cluster):
    """Whatever its supervisor was doing when it was stopped. A unit that is started again at once runs only once."""
    node = make_cluster(nodes=1, corosync=False).node(1)
    for round in range(10):
        node.start("steady", ["sleep", "1000"], restart="always", delay_s=0)
        with pytest.raises(LabError, match="steady runs already"):
            node.start("steady", ["sleep", "1000"])
        node.start("failing", ["sh", "-c", "exit 3"], restart="always", burst=1000, delay_s=round / 100)
        node.start("slow", ["sleep", "1000"], restart="always", before=["sleep", "0.05"])
        for unit in ("steady", "failing", "slow"):
            node.stop(unit)
        assert node.processes() == []
    node.start("steady", ["sleep", "1000"], restart="always", delay_s=0)
    wait_for(lambda: [each.argv[:1] for each in node.processes()] == [("sh",), ("sleep",)], "it runs once")


def test_unrest(make_cluster):
    """Effects of the test on a node do not count. A ring that breaks without the test's doing does."""
    cluster = make_cluster(token=1000)
    one, two, three = cluster.nodes
    assert cluster.unrest() == []
    three.power_off()
    cluster.wait_quorate([one, two])
    assert cluster.unrest() == []
    two.send("corosync", signal.SIGSTOP)
    wait_for(lambda: (seen := one.membership()) and seen.members == {1}, "node 1 is alone")
    two.send("corosync", signal.SIGCONT)
    wait_for(lambda: any("left: 2" in line for line in cluster.unrest()), "corosync has logged the loss")
    cluster.wait_quorate([one, two])


STORY = """
import signal
import pytest
from lab.conftest import *
from lab.cluster import wait_for

@pytest.mark.parametrize("harm", ["none", "stall"])
def test_story(make_cluster, harm):
    print("played", harm)
    one, two = make_cluster(nodes=2, token=1000).nodes
    if harm == "stall":
        two.send("corosync", signal.SIGSTOP)
        wait_for(lambda: (seen := one.membership()) and seen.members == {1}, "node 1 is alone")
        two.send("corosync", signal.SIGCONT)
        wait_for(one.cluster.unrest, "corosync has logged the loss")
    pytest.fail("the end")
"""


def test_a_failure_after_unrest_counts_and_its_report_names_the_ring(machine_can, tmp_path):
    (tmp_path / "test_story.py").write_text(STORY)
    (tmp_path / "conftest.py").write_text("from lab.conftest import *\n")
    argv = [sys.executable, "-m", "pytest", "-v", "-p", "no:cacheprovider", "-p", "no:xdist", "-c", "/dev/null", "."]
    path = f"{Path(__file__).parents[1]}"
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, env={**os.environ, "PYTHONPATH": path})
    ends = dict(re.findall(r"^test_story\.py::test_story\[(\w+)\] (PASSED|FAILED)", done.stdout, re.MULTILINE))
    assert ends == {"none": "FAILED", "stall": "FAILED"}, done.stdout
    told = re.findall(r"^played \w+|a ring broke by itself", done.stdout, re.MULTILINE)
    assert told == ["played none", "played stall", "a ring broke by itself"], done.stdout


def test_the_lab_knows_the_daemons_timer_for_log_lines():
    assert lab_node.NOTES_S == NOTES_S


def test_a_process_with_a_busy_thread_is_not_asleep():
    program = "import sys, threading; threading.Thread(target=exec, args=[input(), {}]).start(); print(flush=True); input()"
    for work, rests in (("import time; time.sleep(1000)", True), ("while True: pass", False)):
        with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            try:
                os.write(process.stdin.fileno(), f"{work}\n".encode())
                process.stdout.readline()
                if rests:
                    wait_for(lambda: asleep(process.pid), "all its threads sleep")
                else:
                    assert not any(asleep(process.pid) for _ in range(200))
            finally:
                process.kill()


def test_service_hook(make_cluster):
    node = make_cluster(nodes=1, corosync=False).node(1)
    hook = "/etc/corolistener/service"
    assert not node.service_running()
    for verb in ("start", "start"):
        node.run([hook, verb])
        assert node.service_running()
    for verb in ("stop", "stop"):
        node.run([hook, verb])
        assert not node.service_running()
    assert [what for _, what in node.service_log()] == ["start", "stop"]
    assert node.run([hook, "status"], check=False).returncode == 3


def test_a_service_whose_start_is_killed_is_stopped(make_cluster):
    node = make_cluster(nodes=1, corosync=False).node(1)
    hook = "/etc/corolistener/service"
    for pause in range(30):
        with node.popen([hook, "start"]) as starting:
            time.sleep(pause / 1000)
            starting.kill()
        node.run([hook, "stop"])
        assert not [each.argv for each in node.processes() if each.argv[:1] == ("sleep",)]


def test_witness_on_the_bridge_sees_a_gratuitous_arp(make_cluster):
    cluster = make_cluster(nodes=2, corosync=False)
    witness = cluster.witness()
    before = time.time_ns()
    cluster.node(2).run([sys.executable, "-c", GRATUITOUS, CLOUD_IP])
    seen = witness.wait(lambda fact: fact["kind"] == "arp" and fact["gratuitous"], "the ARP")
    assert (seen["device"], seen["mac"], seen["sender"]) == ("n2", cluster.node(2).mac, CLOUD_IP)
    assert before < seen["wall"] < time.time_ns()
    assert abs(seen["boottime"] - seen["wall"] - (time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.time_ns())) < 1e9
    assert len([fact for fact in witness.facts() if fact["kind"] == "arp"]) == 1


def test_witness_on_a_node_sees_addresses(make_cluster):
    node = make_cluster(nodes=1, corosync=False).node(1)
    witness = node.cluster.witness(node)
    for address, prefix in ((CLOUD_IP, 24), (CLOUD_IP6, 64)):
        for verb, what in (("add", "new"), ("del", "deleted")):
            node.ip(f"addr {verb} {address}/{prefix} dev vmbr0")
            wanted = {"kind": "address", "what": what, "address": address, "prefix": prefix, "device": "vmbr0"}
            witness.wait(lambda fact, wanted=wanted: wanted.items() <= fact.items(), f"{what} {address}")
    assert not node.holds(CLOUD_IP)
    witness.stop()


def test_witness_sees_an_unsolicited_advertisement(make_cluster):
    cluster = make_cluster(nodes=1, corosync=False)
    witness, node = cluster.witness(), cluster.node(1)
    node.run(["sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/vmbr0/ndisc_notify"])
    node.ip(f"addr add {CLOUD_IP6}/64 dev vmbr0")
    seen = witness.wait(lambda fact: fact["kind"] == "na" and fact["address"] == CLOUD_IP6, "the advertisement")
    assert (seen["device"], seen["mac"], seen["solicited"], seen["override"]) == ("n1", node.mac, False, True)


def test_commands_on_a_machine(make_cluster):
    node = make_cluster(nodes=1, corosync=False).node(1)
    assert node.run(["cat"], input="text").stdout == "text"
    assert node.run(["hostname"]).stdout == "n1\n"
    with pytest.raises(LabError, match="n1: false: exit 1"):
        node.run(["false"])
    with pytest.raises(subprocess.TimeoutExpired):
        node.run(["sleep", "1000"], timeout=0.2)
    wait_for(lambda: not node.processes(), "the command that took too long is gone")
    assert (CHECKOUT / "setup.cfg").read_text() == node.run(["cat", str(CHECKOUT / "setup.cfg")]).stdout
    node.power_off()
    with pytest.raises(LabError, match="n1 is off"):
        node.run(["true"])


def test_nothing_survives_a_killed_owner(machine_can, tmp_path, namespaces):
    owner = subprocess.Popen(
        [sys.executable, "-c", OWNER, str(Path(__file__).parents[1])],
        stdout=subprocess.PIPE, text=True, env={**os.environ, "TMPDIR": str(tmp_path)},
    )  # fmt: skip
    spaces = set().union(*(namespaces(int(pid)) for pid in owner.stdout.readline().split()))
    assert spaces <= in_use()
    owner.kill()
    owner.wait()
    owner.stdout.close()
    wait_for(lambda: not spaces & in_use(), "the namespaces are gone")
    left = next(tmp_path.glob("corolab-*"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tempfile.tempdir", str(tmp_path))
        sweep()
    assert not left.exists()


def test_failure_shows_what_the_nodes_wrote(make_cluster):
    cluster = make_cluster(nodes=1)
    with pytest.raises(AssertionError, match=r"not within 0\.1 s: never") as caught:
        wait_for(lambda: False, "never", 0.1)
    assert "--- n1 corosync" in str(caught.value)
    assert "A new membership" in str(caught.value)
    assert cluster.node(1).exits("corosync") == []
