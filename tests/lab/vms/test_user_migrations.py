"""Migrations that a user begins through libvirt. The images have no locks, so only the cluster prevents a second run."""

import contextlib
import itertools
import shlex
import subprocess

import pytest
from unit.effects.vm.drivers.test_qemu_tls import certify

from lab.hypervisor import domain_xml
from lab.install.test_everyday import shell
from lab.stories import noted
from lab.uefi_guest import with_uefi
from lab.vm_stories import vms
from lab.vms import test_belongings as belongings
from lab.vms.test_belongings import holder, shown
from lab.vms.test_migrations_end import job
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
TIMERS = {"token": 3000, "coefficient": 0}
FENCING = {"restart_ms": 15_000, "grace_ms": 2000, "watchdog_timeout_ms": 20_000}
COCKPIT = "--p2p --persistent --undefinesource"
VIRT_MANAGER = "--persistent --undefinesource"
SLOW = "tc qdisc replace dev vmbr0 root handle 1: htb; tc class add dev vmbr0 parent 1: classid 1:1 htb rate 40kbit"
MEMORY = "tc filter add dev vmbr0 parent 1: u32 match ip dport 49152 0xffc0 flowid 1:1"


@contextlib.contextmanager
def site():
    """`web` runs on n2."""
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False) as made:
        start(made, "web")
        yield made


def start(made, name, transient=False, unlocked=None):
    n2 = made.node(2)
    made.cluster.storage.create_image(name)
    n2.hypervisor.define(name, domain_xml(name, unlocked=unlocked))
    if transient:
        shell(n2)(f"virsh undefine {name}; virsh create /tmp/{name}.xml")
    else:
        n2.hypervisor.virsh("start", name)
    wait_for(lambda: made.witness.starts(name), f"{name} has booted")
    made.cared_for(name)
    await_label(n2, name)


def await_label(node, name):
    wait_for(lambda: "generation=" in node.hypervisor.virsh("dumpxml", name), "the instance has its label")


def words(to, options="", name="web"):
    """libvirt does not know that the lab's directory is shared."""
    return shlex.split(f"migrate --live --unsafe {options} {name} qemu+tcp://{to.address}/system tcp://{to.address}")


def migrate(source, to, options="", name="web"):
    source.hypervisor.virsh(*words(to, options, name), timeout=120)
    wait_for(lambda: shown(to, name)["node"] == to.nodeid, "the cluster has followed", every=0.5)


def refusal(source, to, options=""):
    done = source.hypervisor.ask(*words(to, options), timeout=120)
    assert done.returncode
    (line,) = done.stderr.strip().splitlines()
    return line


def ends(made, nodes, boots):
    assert holder(made, "web") in nodes
    made.runs_on("web", *nodes)
    wait_for(lambda: made.witness.starts("web") >= boots, "the guest has booted")
    assert made.witness.starts("web") == boots


@contextlib.contextmanager
def half_way(made, options=VIRT_MANAGER):
    """Yield the client of a migration from n2 to n3, which lasts until `hurry`."""
    _, n2, n3 = made.cluster.nodes
    shell(n2)(f"{SLOW}; {MEMORY}; sysctl -q net.ipv4.tcp_wmem='4096 8192 8192'")
    client = n2.popen(["virsh", *words(n3, options)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_for(lambda: job(n2, "web", "Iteration"), "memory is being sent", 60, 0.3)
        yield client
    finally:
        client.kill()
        client.wait(30)


def hurry(node):
    shell(node)("tc qdisc del dev vmbr0 root")


def cut_ring(node):
    shell(node)("ip rule add ipproto udp dport 5405 blackhole")


def test_the_vm_keeps_its_definition_and_fails_over():
    with site() as made:
        n1, n2, n3 = made.on
        n3.hypervisor.define("web", n2.hypervisor.virsh("dumpxml", "--inactive", "web"))
        n1.cli("vm", "set", "web", "--priority", "7")
        n2.hypervisor.virsh("desc", "web", "--config", "for the next start")
        assert "cannot follow a migration with --suspend" in refusal(n2, n3, "--suspend")
        migrate(n2, n3)
        assert "for the next start" in n3.hypervisor.virsh("desc", "web", "--config")
        ends(made, [n3], boots=1)
        wait_for(lambda: not n2.hypervisor.states(), "the source has no definition")
        n3.power_off()
        made.runs_on("web", n1, n2)
        assert shown(n1, "web")["priority"] == 7


def test_the_options_of_all_clients():
    with site() as made:
        n1, n2, n3 = made.on
        ways = itertools.cycle([(n2, n3), (n3, n2)])
        for options, (source, to) in zip((COCKPIT, VIRT_MANAGER, "", "--auto-converge"), ways, strict=False):
            migrate(source, to, options)
            assert to.hypervisor.virsh("list", "--persistent", "--name").split() == ["web"]
            wait_for(lambda source=source: not source.hypervisor.states(), "the source has no definition")
        for options in ("--copy-storage-all", "--copy-storage-inc", "--postcopy", "--dname www"):
            assert f"cannot follow a migration with {options.split()[0]}" in refusal(n2, n3, options)
        n2.path("/tmp/other.xml").write_text(n2.hypervisor.virsh("dumpxml", "--inactive", "--migratable", "web"))
        assert "lacks the cluster's metadata" in refusal(n2, n3, "--xml /tmp/other.xml")
        n1.cli("maintenance", "n1", "on")
        assert "takes no VMs" in refusal(n2, n1)
        ends(made, [n2], boots=1)
        start(made, "passing", transient=True)
        migrate(n2, n3, name="passing")
        assert n3.hypervisor.virsh("list", "--transient", "--name").split() == ["passing"]
        migrate(n3, n2, COCKPIT, "passing")
        wait_for(lambda: "generation=" not in n2.hypervisor.virsh("dumpxml", "--inactive", "passing"), "no label is defined")
        await_label(n2, "passing")
        assert not any(noted(node, code) for node in made.on for code in ("vm-failed", "vm-rogue", "vm-crashed"))


def test_memory_does_not_travel_unencrypted(tmp_path):
    """libvirt's own connection is plain TCP here, so a tunnel encrypts nothing."""
    with vms(2, timers=TIMERS, fencing=FENCING, disk_faults=False, vms={"migrate_tls": True}) as made:
        n1, n2 = made.cluster.nodes
        certify([n1, n2], tmp_path)
        start(made, "web")
        for options in ("", COCKPIT):
            line = refusal(n2, n1, options)
            assert "unencrypted" in line
            assert "migrate_tls" not in line
        assert "unencrypted" in n2.hypervisor.ask(*words(n1, "--p2p --tunnelled")[:-1], timeout=120).stderr
        migrate(n2, n1, "--tls")
        ends(made, [n1], boots=1)


def test_cockpits_call_to_libvirt_dbus():
    with site() as made:
        _, n2, n3 = made.on
        path = "/org/libvirt/QEMU/domain/_" + n2.hypervisor.virsh("domuuid", "web").strip().replace("-", "_")
        flags = 1 | 2 | 8 | 16 | 512  # live, p2p, persistent, undefinesource, unsafe
        call = f"org.libvirt {path} org.libvirt.Domain MigrateToURI3 'sa{{sv}}u' qemu+tcp://n3/system 0 {flags}"
        script = f"""
            export DBUS_SYSTEM_BUS_ADDRESS=$DBUS_SESSION_BUS_ADDRESS
            libvirt-dbus --system & trap "kill $!" EXIT
            for _ in $(seq 100); do busctl list --acquired | grep -q org.libvirt && break; sleep 0.1; done
            busctl --timeout=120 call {call}
        """
        n2.run(["dbus-run-session", "sh", "-ec", script], timeout=150)
        ends(made, [n3], boots=1)


def test_variables_tpm_and_checkpoints_follow():
    with vms(3, verdict=False, before=belongings.furnish, timers=TIMERS) as made:
        made.witness.stop()  # it reads only raw images
        n1, n2, n3 = made.on
        belongings.start(made, n1, "win", with_uefi(belongings.xml_of("win", memory_mib=128)))
        key = belongings.tpm_key(n1)
        n1.cli("vm", "stop", "win", "--force")
        with n1.path(belongings.VARIABLES).open("r+b") as file:
            file.seek(-4, 2)
            file.write(b"mark")
        n1.cli("vm", "start", "win")
        n1.hypervisor.virsh("checkpoint-create-as", "win", "monday")

        def assert_whole(node):
            wait_for(lambda: "monday" in node.hypervisor.virsh("checkpoint-list", "win"), "the checkpoint is there")
            assert belongings.tpm_key(node) == key
            assert node.path(belongings.VARIABLES).read_bytes().endswith(b"mark")

        for source, to, options in ((n1, n2, COCKPIT), (n2, n3, "")):
            migrate(source, to, options, "win")
            assert_whole(to)
        n3.power_off()
        assert_whole(holder(made, "win"))


def test_aborts_and_a_retry():
    with site() as made:
        n1, n2, n3 = made.on
        with half_way(made) as client:
            client.kill()
            wait_for(lambda: noted(n1, "vm-not-moved"), "the move ends", 90)
        hurry(n2)
        wait_for(lambda: not n3.hypervisor.states(), "the target has no definition")
        with half_way(made, COCKPIT):
            n1.cli("vm", "migrate", "web", "--cancel")
        hurry(n2)
        with half_way(made) as client:
            n2.hypervisor.virsh("domjobabort", "web")
            hurry(n2)
            assert client.wait(60)
        migrate(n2, n3)
        ends(made, [n3], boots=1)


def test_both_daemons_restart():
    with site() as made, half_way(made) as client:
        _, n2, n3 = made.on
        for node in (n2, n3):
            node.kill_daemon()
            wait_for(lambda node=node: noted(node, "hypervisor-connected")[1:] and made.capable(node), "the daemon is back")
        hurry(n2)
        assert client.wait(60) == 0
        ends(made, [n3], boots=1)


def test_the_source_dies():
    with site() as made, half_way(made):
        n1, n2, n3 = made.on
        n2.power_off()
        ends(made, [n1, n3], boots=2)


def test_the_target_dies():
    with site() as made, half_way(made):
        _, n2, n3 = made.on
        n3.power_off()
        ends(made, [n2], boots=1)


@pytest.mark.parametrize("hangs", [False, True], ids=["ring", "daemon-and-ring"])
@pytest.mark.parametrize("side", [2, 3], ids=["source", "target"])
def test_one_side_is_lost_as_the_vm_arrives(side, hangs):
    """A daemon that works may be quicker than the arrival, so either ending is right then."""
    with site() as made, half_way(made) as client:
        lost = made.node(side)
        if hangs:
            lost.pause_daemon()
            hurry(made.node(2))
            assert client.wait(60) == 0
        cut_ring(lost)
        if not hangs:
            hurry(made.node(2))
        wait_for(lambda: made.proofs(lost), "the node is proven off", 90)
        made.runs_on("web", holder(made, "web"))
        if hangs:
            ends(made, [made.node(5 - side)], boots=side - 1)


def test_the_last_answer_of_the_target_is_lost():
    with site() as made, half_way(made, COCKPIT):
        _, n2, n3 = made.on
        shell(n3)("ip rule add ipproto tcp sport 16509 blackhole")
        hurry(n2)
        wait_for(lambda: not n2.hypervisor.processes(), "the source has no instance", 60)
        ends(made, [n3], boots=1)
