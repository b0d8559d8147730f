"""The README's short watchdog: isolation, and the end of a dead node's locks. Tests of a kind share a rack."""

import json
import time

import pytest

from lab.rack import linux_guest
from lab.rack.computer import RING
from lab.rack.recipe import SHARE, Recipe
from lab.rack.storages import Ganesha, Nfs

RACKS = {"two-linux": (2, Nfs), "three-ganesha": (3, Ganesha)}
SWITCH_AWAY_S = {Nfs: 600, Ganesha: 150}
"""ganesha forgets a client after 60 s."""
RECOVER = "/sys/module/nfs/parameters/recover_lost_locks"
RECONNECT = "for each in /sys/kernel/sunrpc/xprt-switches/*/xprt-*-tcp/dstaddr; do echo $(cat $each) >$each; done"

on_both_racks = pytest.mark.parametrize("founded", RACKS, indirect=True)


@pytest.fixture(scope="module", params=["two-linux"])
def founded(request):
    nodes, nas = RACKS[request.param]
    with Recipe(nodes=nodes, nas=nas) as rack:
        rack.found()
        rack.shrink_vm()
        yield rack


@pytest.fixture
def real(founded):
    founded.repair()
    founded.await_short_watchdogs()
    founded.witness.forget()
    yield founded
    founded.witness.assert_no_step_back()


class Before:
    """The state at the beginning of a story."""

    def __init__(self, rack, holder=None):
        self.rack = rack
        self.holder = holder or rack.wait_for(rack.holder, "the VM runs")
        self.others = [node for node in rack.nodes if node is not self.holder]
        self.starts = rack.witness.counts.starts
        self.boots = {node: node.boots() for node in rack.nodes}
        self.at = time.time()

    def reset(self):
        return [node for node, boots in self.boots.items() if node.boots() > boots]

    def logged(self, code, *nodes):
        journals = (node.sh(f"journalctl -u corolistener --since @{self.at:.3f}") for node in nodes)
        return sum(each.count(f"]: {code}") for each in journals)

    def await_log(self, code, *nodes):
        self.rack.wait_for(lambda: self.logged(code, *nodes), code, 200, 0.5)

    def await_boot_of_guest(self):
        self.rack.wait_for(lambda: self.rack.witness.counts.starts > self.starts, "the guest boots again", every_s=0.1)

    def assert_unharmed(self):
        self.rack.repair()
        assert (self.rack.witness.counts.starts, self.reset()) == (self.starts, []), self.rack.tails()


def cut_all(rack):
    for node in rack.nodes:
        node.cut(RING)


def problems(node):
    return {each["code"] for each in json.loads(node.sh("corolistener status --json 2>/dev/null"))["problems"]}


@on_both_racks
def test_check_states_the_lease_that_the_server_has_granted(real):
    lease_s = 60 if isinstance(real.storage, Ganesha) else 90
    assert f"its lock timeout of {lease_s} s" in real.nodes[0].sh("corolistener check", check=False)


@on_both_racks
def test_a_survivor_ends_the_locks_of_a_dead_node(real):
    before = Before(real)
    assert "a survivor then ends its locks" in before.holder.sh(f"corolistener plan --lose {before.holder.name}")
    before.holder.power_off()
    before.await_boot_of_guest()
    assert before.logged("nfs-locks-ended", *before.others) == 1
    assert not before.logged("vm-failed", *before.others), "no start has met a lock"


def test_a_node_keeps_its_locks_while_its_address_answers(real):
    """The NAS answers for the node, because a host of the rack does not boot before its proof."""
    before = Before(real)
    address = f"{before.holder.address()}/32 dev lo"
    before.holder.power_off()
    real.storage.server.sh(f"ip address add {address}")
    try:
        for node in before.others:
            node.sh("ip neighbour flush all")
        before.await_log("nfs-locks-stay", *before.others)
        assert not before.logged("nfs-locks-ended", *before.others)
    finally:
        real.storage.server.sh(f"ip address delete {address}")
    before.await_log("nfs-locks-ended", *before.others)
    before.await_boot_of_guest()


def test_a_cable_returns_before_the_proof(real):
    before = Before(real)
    before.holder.cut(RING)
    before.await_log("isolated", before.holder)
    before.assert_unharmed()


def cable_returns(rack, before, sabotage="", paused=None):
    """The worst case: the kernel connects at once, and takes lost locks again.

    The guest on the node `paused` stops meanwhile, so that it cannot overwrite an old write before the witness sees it.
    """
    if paused:
        paused.sh("virsh suspend web")
    before.holder.sh(f"echo Y >{RECOVER}; {sabotage}")
    before.holder.heal()
    before.holder.succeeds(RECONNECT, 15)
    rack.wait_for(before.reset, "the isolated node is reset")
    if paused:
        rack.storage.server.sh("sync")
        paused.sh("virsh resume web")
    assert rack.repair() is not before.holder
    assert (rack.witness.counts.starts, before.reset()) == (before.starts + 1, [before.holder])


@on_both_racks
def test_a_cable_returns_at_the_proof(real):
    before = Before(real)
    before.holder.cut(RING)
    before.await_log("vm-placed", *before.others)
    cable_returns(real, before)


def cable_returns_after_the_proof(rack, leaks):
    before = Before(rack)
    before.holder.cut(RING)
    before.await_boot_of_guest()
    assert "node-isolated" in problems(before.holder)
    heir = rack.wait_for(lambda: rack.holder(before.holder), "the VM runs")
    harmless = f"ip rule add from {before.holder.address()} table main"
    leak = f"ip route add {rack.storage.server.address()} dev vmbr0 table local"
    cable_returns(rack, before, leak if leaks else harmless, heir)


def test_an_old_write_lands_if_the_block_leaks(real):
    """test_release_check.py plays the same with a block that holds."""
    cable_returns_after_the_proof(real, leaks=True)
    with pytest.raises(AssertionError, match="an old write has landed"):
        real.witness.assert_no_step_back()
    real.witness.forget()


def test_the_daemon_is_killed_and_restarted_during_an_isolation(real):
    before = Before(real)
    cut_all(real)
    before.await_log("isolated", before.holder)
    real.wait_for(lambda: before.logged("watchdog timeout_ms=120000", before.holder), "the timeout is the usual one")
    for count, command in enumerate(("kill --kill-whom=main --signal=KILL", "restart"), 2):
        before.holder.sh(f"systemctl {command} corolistener")
        real.wait_for(lambda count=count: before.logged("isolated", before.holder) == count, "the new daemon confirms it")
    before.assert_unharmed()


def test_a_restart_of_the_daemon_takes_long(real):
    before = Before(real)
    before.holder.sh("""
        mkdir -p /run/systemd/system/corolistener.service.d
        printf '[Service]\\nExecStartPre=sleep 14\\n' >/run/systemd/system/corolistener.service.d/slow.conf
        systemctl daemon-reload
        systemctl restart corolistener
        rm /run/systemd/system/corolistener.service.d/slow.conf
        systemctl daemon-reload
    """)
    before.assert_unharmed()


def test_the_switch_fails_during_a_migration(real):
    before = Before(real)
    before.holder.sh("corolistener vm migrate web --timeout 1", check=False)
    real.wait_for(lambda: any(node.succeeds("pidof qemu-system-x86_64") for node in before.others), "it begins", every_s=0.1)
    cut_all(real)
    time.sleep(40)
    before.assert_unharmed()
    real.wait_for(lambda: sum(node.succeeds("pidof qemu-system-x86_64") for node in real.nodes) == 1, "one QEMU is left")


def test_the_switch_fails_during_a_start(real):
    holder = real.settle()
    holder.sh("corolistener vm stop web --force")
    before = Before(real, holder)
    holder.sh("systemd-run corolistener vm start web; timeout 60 sh -c 'until pgrep -f [g]uest=web; do sleep 0.1; done'")
    cut_all(real)
    time.sleep(40)
    before.starts += 1
    before.assert_unharmed()


def test_the_switch_fails_during_an_internal_snapshot(real):
    """A second VM takes it, because it would move the witness's sector. Its QEMU gets little time until the switch fails."""
    before = Before(real)
    host = before.holder
    host.sh(f"""
        virt-install --name db --memory 64 --import --osinfo generic --network none --graphics none --noautoconsole \\
            --disk {SHARE}/db.qcow2,size=0.01,cache=none
    """)
    real.wait_for(lambda: before.logged("vm-placed vm=db", *real.nodes), "the VM is managed")
    pid = host.sh("cat /run/libvirt/qemu/db.pid")
    host.sh(f"""
        systemd-run --unit brake timeout 200 sh -c 'while kill -STOP {pid}; do sleep 2; kill -CONT {pid}; sleep 0.01; done'
        systemd-run virsh snapshot-create-as db nightly
    """)
    real.wait_for(lambda: host.sh("virsh domstate --reason db") == "paused (saving)", "the snapshot begins", every_s=0.1)
    cut_all(real)
    host.sh(f"systemctl stop brake; kill -CONT {pid}")
    time.sleep(20)
    before.await_log("isolated", host)
    assert host.sh("virsh domstate --reason db") == "paused (saving)"
    before.assert_unharmed()
    real.wait_for(lambda: host.sh("virsh domstate db") == "running", "the VM goes on")
    assert host.sh("cat /run/libvirt/qemu/db.pid") == pid
    assert host.sh("virsh snapshot-list --name db") == "nightly"
    host.sh(f"virsh destroy db; qemu-img check {SHARE}/db.qcow2; virsh undefine --snapshots-metadata db; rm {SHARE}/db.qcow2")


def test_the_nas_is_slow(real):
    """Each write takes longer than the watchdog's timeout."""
    before = Before(real)
    real.storage.server.sh(f"for _ in 1 2 3 4; do fsfreeze -f {SHARE}; sleep 14; fsfreeze -u {SHARE}; sleep 0.2; done")
    before.assert_unharmed()


def test_the_system_disk_stalls(real):
    """Each reload writes an event."""
    before = Before(real)
    before.holder.sh("""
        fsfreeze -f /
        for _ in $(seq 8); do kill -HUP $(systemctl show -P MainPID corolistener); sleep 5; done
        fsfreeze -u /
    """)
    before.assert_unharmed()


def test_an_unmanaged_vm_on_the_nas_outlasts_an_outage(real):
    before = Before(real)
    before.holder.sh(f"""
        virt-install --name own --memory 32 --import --osinfo generic --network none --graphics none --noautoconsole \\
            --disk {SHARE}/own.qcow2,size=0.01
    """)
    real.wait_for(lambda: before.holder.succeeds("corolistener vm set own --manage no"), "the VM is unmanaged")
    before.await_log("watchdog timeout_ms=120000", before.holder)
    cut_all(real)
    time.sleep(40)
    before.assert_unharmed()
    assert before.holder.sh("virsh domstate own") == "running"
    before.holder.sh(f"virsh destroy own; virsh undefine own; rm {SHARE}/own.qcow2")


def test_the_nas_reboots(real):
    before = Before(real)
    real.storage.leave()
    real.storage.come_back()
    before.assert_unharmed()


@on_both_racks
def test_an_isolated_side_goes_on_if_another_node_never_returns(real):
    before = Before(real)
    cut_all(real)
    before.await_log("isolated", before.holder)
    before.others[0].power_off()
    for node in real.nodes:
        node.heal()
    real.writes()
    assert (real.witness.counts.starts, before.reset()) == (before.starts, [])


@on_both_racks
def test_the_switch_is_away_for_minutes(real):
    before = Before(real)
    host = before.others[0]
    linux_guest.start(real, host)
    cut_all(real)
    time.sleep(SWITCH_AWAY_S[type(real.storage)])
    writes = linux_guest.writes(host)
    for node in real.nodes:
        node.heal()
    returned_at = time.monotonic()
    real.wait_for(lambda: linux_guest.writes(host) > writes, "the Linux guest goes on", every_s=0.5)
    print(f"the Linux guest writes again after {time.monotonic() - returned_at:.1f} s")
    before.assert_unharmed()
    real.wait_for(lambda: host.sh(f"cat {RECOVER}") == "N", "lost locks are no longer recovered")
    assert linux_guest.writes(host) > writes + 1
    host.sh("virsh destroy linux; virsh undefine linux")
