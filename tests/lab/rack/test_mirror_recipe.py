"""The README's mirrored cluster under faults, and the tasks of docs/guide/mirrors.md. `-s` shows the stalls.

The tests share one rack.
"""

import contextlib
import re
import time

import pytest

from corolistener.diagnosis.problems import find_problems
from lab import manual
from lab.rack.computer import RING, STORAGE
from lab.rack.mirror_recipe import ThirdNodeRecipe, fail_disk, mend_disk
from lab.rack.mirror_story import LIMIT_S, Story

SWITCH_AWAY_S = 40
"""Four timeouts of the watchdog."""
VOLUME = "vg0-mirror--web"
BAD_SECTOR = 9000
SLOW_MIGRATION = """
    tc qdisc add dev vmbr0 root handle 1: htb direct_qlen 1000
    tc class add dev vmbr0 parent 1: classid 1:1 htb rate 100kbit
    tc filter add dev vmbr0 parent 1: u32 match ip protocol 6 0xff match ip dport 49152 0xfffc flowid 1:1
"""
HELD_MIGRATION = """
    virsh qemu-monitor-command web --hmp migrate_set_parameter max-bandwidth 10B
    tc class change dev vmbr0 parent 1: classid 1:1 htb rate 100mbit
"""


@pytest.fixture(scope="module")
def founded(package):
    with ThirdNodeRecipe(package) as rack:
        rack.found()
        yield rack


@pytest.fixture
def story(founded):
    return Story(founded)


def page(heading):
    return manual.steps("mirrors", heading)


def smaller(text):
    return text.replace("20G", "16M").replace("30G", "24M")


def play(story, *steps):
    """Type these steps of the page, and compare their outputs. Return the last output."""
    for step in steps:
        (node,) = (each for each in story.rack.nodes if each.name == step.host)
        said = story.rack.run(node, smaller(step.command).replace("192.0.2.2", story.peer.address()))
        assert manual.lacking([smaller(line) for line in step.shown], said) == []
    return said


def await_problem(story, code):
    """Wait for a problem, and return it."""

    def found():
        status = story.host.ask("status")
        return [each for each in find_problems(status) if each["code"] == code] if status else []

    return story.rack.wait_for(found, code, LIMIT_S, 1)[0]


@contextlib.contextmanager
def migrating(story):
    """Keep a migration of `web` from ending.

    A slow network holds it only until QEMU has a limit of its own; libvirt's lowest is too high for this guest. QEMU 7.2 can
    hang for good if a migration with TLS fails while its socket is full: the thread that reads the target's answers closes the
    socket, and the sending thread then waits until that socket takes the rest of a record.
    """
    story.host.sh(f"{SLOW_MIGRATION}\nsystemd-run corolistener vm migrate web --to {story.peer.name}")
    try:
        story.rack.wait_for(lambda: story.host.succeeds("virsh domjobinfo web | grep Memory"), "web migrates", LIMIT_S)
        story.host.sh(HELD_MIGRATION)
        unsent = f"ss -Htnp dst {story.peer.address()} | awk '/qemu/ {{ print $3 }}'"
        story.rack.wait_for(lambda: story.host.sh(unsent) == "0", "QEMU's socket is empty", LIMIT_S)
        assert all(story.copy("web", node, story.host)["primary"] for node in story.rack.pair)
        yield
    finally:
        story.host.sh("tc qdisc del dev vmbr0 root", check=False)


# -- disks


def volumes(story):
    return [node.sh("lvs -o name,size") for node in story.rack.pair]


def add_bad_sector(host):
    """Like a real one, this sector works again when it has been written."""
    host.sh(f"""
        set -- $(dmsetup table {VOLUME})
        sectors=$2 disk=$4 start=$5
        modprobe dm-dust
        dmsetup load {VOLUME} --table "0 $sectors dust $disk $start 512"
        dmsetup --noudevsync resume --nolockfs {VOLUME}
        dmsetup message {VOLUME} 0 addbadblock $((start + {BAD_SECTOR}))
        dmsetup message {VOLUME} 0 enable
    """)


def test_the_life_of_a_disk(story):
    before = volumes(story)
    play(story, *page("Look at them"), *page("Add, grow and remove a disk"))
    story.host.sh("""
        lvcreate --snapshot --size 8M --name moment vg0/mirror-web
        cmp -n 512 /dev/vg0/moment /mnt/scribe.img
        lvremove --yes vg0/moment
    """)
    assert "raw" in story.host.sh("! virsh snapshot-create-as web")
    assert volumes(story) == before
    story.rack.run(story.host, "corolistener mirror grow db 32M")
    assert f"{32 << 20}" in story.peer.sh("virsh domblkinfo db vda | grep Capacity")
    story.end()


def test_a_disk_fails_and_the_only_current_copy_has_a_bad_sector(story):
    """For `db`, its own disk fails. For `web`, that of the other host does."""
    host = story.host
    fail_disk(story.peer)
    await_problem(story, "mirror-disk-failed")
    story.await_writes()
    mend_disk(story.peer)
    host.sh("corolistener mirror repair db")
    add_bad_sector(host)
    assert f" {BAD_SECTOR} " in host.sh("! corolistener mirror repair web")
    assert "--zero-unreadable" in await_problem(story, "mirror-unreadable")["remedy"]
    story.await_writes()
    assert "512 bytes" in host.sh("corolistener mirror repair web --zero-unreadable --yes")
    assert "0 badblock" in host.sh(f"dmsetup message {VOLUME} 0 countbadblocks")
    story.end()


def test_a_scrub_finds_a_bad_sector(story):
    host = story.host
    story.rack.run(host, "corolistener settings set vms.resync_bandwidth_mib=60")
    play(story, *page("Scrub"))
    has_half = "drbdsetup show mirror-web | grep -E 'c-max-rate\\s+30720k'"
    story.rack.wait_for(lambda: host.succeeds(has_half), "each of the two mirrors has its share", LIMIT_S)
    host.sh("corolistener settings unset vms.resync_bandwidth_mib")
    add_bad_sector(host)
    assert not host.succeeds("corolistener mirror verify web")
    await_problem(story, "mirror-disk-failed")
    story.await_writes()
    play(story, *page("A disk has failed"))
    story.end()


# -- cables


def test_the_link_is_cut_during_a_migration(story):
    with migrating(story):
        story.host.cut(STORAGE)
        story.await_writes()
        assert story.copy("web", story.peer, story.host)["state"] == "behind"
    assert not story.peer.succeeds(f"corolistener plan --lose {story.host.name}")
    story.end()


def test_the_switch_is_away(story):
    for node in story.rack.nodes:
        node.cut(RING, STORAGE)
    time.sleep(SWITCH_AWAY_S)
    story.end()


def test_both_cables_of_a_host_are_cut(story):
    boots = story.host.boots()
    story.host.cut(RING, STORAGE)
    story.await_boot("web")
    story.await_writes()
    story.host.heal()
    story.rack.wait_for(lambda: story.host.boots() > boots, "the loser is reset", LIMIT_S)
    story.end(["web"], [story.host])


# -- hosts


def test_a_planned_reboot(story):
    boots = story.peer.boots()
    story.peer.sh("systemd-run sh -c 'sleep 2; systemctl reboot'")
    story.rack.wait_for(lambda: story.peer.boots() > boots, "the host boots")
    story.end(hosts=[story.peer])


def test_a_power_loss(story):
    """For `db`, its own host dies. For `web`, the other host dies. A new machine then replaces that host.

    The survivor loses its address on the direct cable, as with systemd-networkd.
    """
    rack = story.rack
    address = f"{story.host.address(STORAGE)}/24"
    assert "(enforce)" in story.peer.sh("cat /proc/$(cat /run/libvirt/qemu/db.pid)/attr/current")
    story.host.sh(f"corolistener plan --lose {story.peer.name}")
    story.peer.power_off()
    story.host.sh(f"ip address del {address} dev vec1")
    story.await_boot("db")
    story.await_writes()
    story.host.sh(f"ip address add {address} dev vec1")

    token = re.search(r"within an hour: (\w+)", play(story, *page("Replace a dead host")))[1]
    rack.reinstall(story.peer)
    rack.join(story.peer, token)
    story.end(["db"], [story.peer])


def test_a_disk_moves_to_a_share_and_back(story):
    """This test comes last, because the share stays."""
    story.rack.add_share("vers=4.1")
    play(story, *page("Move a disk to a share, and back"))
    story.end(["web", "web"])
