"""The README's recipe to the letter, with the package, real NFS and AppArmor. The tests share one rack."""

import pytest

from lab import everyday
from lab.rack.computer import RING
from lab.rack.rack import on_all
from lab.rack.recipe import SHARE, Recipe

IMAGE = f"{SHARE}/web.qcow2"
HOOKS = "/etc/libvirt/hooks/qemu.d"
RESTART_S = 5
"""The default of restart_ms. On a busy rack a restart can take longer, and the host is then really held."""


@pytest.fixture(scope="module")
def founded(package):
    with Recipe(package) as rack:
        rack.plain_failures = everyday.failures(rack.nodes[1].sh, "plain", "/var/lib/libvirt/images")
        rack.found()
        yield rack


@pytest.fixture
def real(founded):
    yield founded
    founded.witness.assert_no_step_back()


def pair(rack):
    """Return the VM's host and the other."""
    holder = rack.settle()
    return holder, next(node for node in rack.nodes if node is not holder)


def failed_writes(node):
    said = node.sh("""virsh qemu-monitor-command web --pretty '{"execute": "query-blockstats"}' | grep failed_wr_operations""")
    return sum(int(line.split()[1].strip(",")) for line in said.splitlines())


def last_restart_s(node):
    lines = node.sh("journalctl -o short-unix -u corolistener | grep -E ']: (stopped|corosync-connected) ' | tail -n 2")
    stopped, connected = (float(line.split()[0]) for line in lines.splitlines())
    return connected - stopped


def test_the_guest_boots_from_a_virtio_disk(real):
    assert real.settle().sh("virsh dumpxml web --xpath //disk/target").split() == ["<target", 'dev="vda"', 'bus="virtio"/>']
    assert real.witness.counts.starts == 1


def test_installation_reboots_and_an_upgrade_raise_no_alarm(real):
    real.await_short_watchdogs()
    assert real.alarms() == []
    real.shrink_vm()
    for node in real.nodes:
        real.reboot(node)
    assert real.alarms() == []
    for node in real.nodes:
        node.sh("apt-get install -y --reinstall /root/corolistener_*.deb; corolistener wait --quorate")
    real.await_short_watchdogs()
    true = [f"node-held node={number}(" for number, node in enumerate(real.nodes, 1) if last_restart_s(node) > RESTART_S]
    assert [alarm for alarm in real.alarms() if not any(each in alarm for each in true)] == []


def test_no_instance_that_ends_elsewhere_takes_the_image(real):
    holder, other = pair(real)
    starts = real.witness.counts.starts
    other.write("/root/web.xml", holder.sh("virsh dumpxml --inactive web"))
    assert "belongs on" in other.sh("virsh create /root/web.xml", check=False)

    other.write(f"{HOOKS}/fails", '#!/bin/sh\n[ "$2" != started ]\n')
    other.sh(f"chmod +x {HOOKS}/fails")
    assert "Hook script execution failed" in holder.sh("corolistener vm migrate web", check=False)
    other.sh(f"rm {HOOKS}/fails")

    # A start that passes the hook gets the image's owner set, fails on its lock, and ends like an outdated instance.
    other.sh(f"""cp {HOOKS}/corolistener /root/hook; sed -i '2i [ "$2" != prepare ] || exit 0' {HOOKS}/corolistener""")
    assert "lock" in other.sh("virsh create /root/web.xml", check=False)
    real.writes()
    assert (failed_writes(holder), real.witness.counts.starts) == (0, starts)

    other.sh(f"sed -i '2i exit 0' {HOOKS}/corolistener")
    assert "lock" in other.sh("virsh create /root/web.xml", check=False)
    real.wait_for(lambda: failed_writes(holder), "without the hook, the guest's writes fail", 60, 0.1)
    other.sh(f"chown libvirt-qemu: {IMAGE}; cp /root/hook {HOOKS}/corolistener")


def test_a_restart_of_corosync_and_a_reboot_keep_the_guest(real):
    real.shrink_vm()
    holder, other = pair(real)
    starts = real.witness.counts.starts
    holder.sh("systemctl restart corosync")
    assert real.settle() is holder
    boots = holder.boots()
    holder.sh("systemd-run sh -c 'sleep 2; systemctl reboot'")
    real.wait_for(lambda: holder.boots() > boots, "the host boots")
    assert real.holder(holder) is other
    real.repair()
    assert real.witness.counts.starts == starts


def test_the_nas_boots_last(real):
    pair(real)
    starts = real.witness.counts.starts
    real.storage.server.cut(RING)
    for node in real.nodes:
        node.power_off()
    for node in real.nodes:
        node.power_up()
    on_all(real.nodes, lambda node: node.await_up())
    assert not any(node.succeeds(f"mountpoint {SHARE}") for node in real.nodes)
    real.storage.server.heal()
    real.repair()
    assert real.witness.counts.starts == starts + 1


def test_the_whole_day(real):
    _, host = pair(real)
    assert everyday.failures(host.sh, "managed", SHARE, managed=True).keys() == real.plain_failures.keys()
    assert real.plain_failures.keys() <= {"virtnbdbackup"}, "AppArmor refuses only its socket"
