"""The effect for mirrors and DRBD's handler on two real kernels, and what safety rule 52 assumes about DRBD."""

import time
from dataclasses import replace

import pytest

from corolistener.core.model.mirrors import CopyState, Disk, Link
from corolistener.core.model.upkeep import SLICE
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep
from corolistener.effects.mirror import helper
from lab.machine import poll
from lab.rack.bare_pair import MIB, BarePair
from lab.rack.computer import STORAGE
from lab.rack.rack import on_all

DATA = "/dev/vg0/mirror-web"
CLEAN = """
    for device in $(dmsetup ls | grep -o '^vg0-[^[:space:]]*'); do dmsetup resume $device; done
    rm -f /usr/local/sbin/lvm /etc/drbd.d/broken.res
    timeout -s KILL 20 sh -c 'for name in $(drbdsetup status | grep -o "^[^ ]*"); do drbdsetup down $name || exit; done'
    rm -f /run/corolistener-mirror/*.permit
    while grep -qsx drbd_async_h /proc/[0-9]*/comm; do
        for pipe in /run/corolistener-mirror/*.pipe; do [ ! -p $pipe ] || : <>$pipe; done
        sleep 0.2
    done
"""
"""It wakes waiting handlers, as the effect does. The kernel panics if a handler consents for a resource that is gone."""


@pytest.fixture(scope="module")
def kernels():
    with BarePair() as made:
        yield made


def reset(host):
    host.computer.heal()
    if not host.computer.succeeds(CLEAN, 30):
        host.boot()
    host.sh("lvremove -y vg0; rm -rf /run/corolistener-mirror /run/udev /dev/mirror /run/acknowledged")
    host.start()


@pytest.fixture
def pair(kernels):
    yield kernels
    on_all(kernels.hosts, reset)


@pytest.fixture
def web(pair):
    return pair.create([pair.row("web", 0)])[0]


def write(host, word):
    """Begin a write."""
    dd = "dd of=/dev/mirror/web bs=4096 conv=sync,fsync,nocreat oflag=direct"
    host.sh(f"rm -f /run/acknowledged; (echo {word} | {dd} && touch /run/acknowledged) >/dev/null 2>&1 &")


def acknowledged(host, limit_s=40):
    return bool(poll(lambda: host.computer.succeeds("test -e /run/acknowledged"), limit_s, 0.5))


def stored(host):
    return host.sh(f"dd if={DATA} bs=1M count=64 iflag=direct status=none | tr -d '\\0' | head -c 40")


def soil(host):
    """Put old data into the next free extents."""
    host.sh("lvcreate -y -n old -L 32M vg0; yes old | dd of=/dev/vg0/old bs=1M count=32 iflag=fullblock; lvremove -y vg0/old")


def cut(pair, row):
    pair.nodes[0].cut(STORAGE)
    on_all(pair.hosts, lambda host: host.until(row, lambda copy: not copy.connected))


def freeze(pair, row):
    """Let the secondary disconnect. Unlike a cut, this takes no timeout."""
    primary, secondary = pair.hosts
    secondary.do(row, "disconnect")
    primary.until(row, lambda copy: copy.frozen)


def reunite(pair, row):
    pair.nodes[0].heal()
    for host in pair.hosts:
        host.do(row, "connect")
    for host in pair.hosts:
        host.until(row, lambda copy: copy.good and copy.peer_good and not copy.frozen)


def renewed(row, host):
    return replace(row, sides=row.sides_with(host.me, replace(row.side_of(host.me), serial=2)))


def lacks(host):
    return host.python(
        "from corolistener.cli.checks.mirror_host import unmet_requirements; print(*unmet_requirements(None, 'vg0', None))"
    )


def wrap_lvm(host, verb, lines):
    """Run shell lines before each call of LVM with this verb."""
    host.computer.write("/usr/local/sbin/lvm", f'#!/bin/sh\ncase $1 in {verb}) {lines};; esac\nexec /sbin/lvm "$@"\n')
    host.sh("chmod +x /usr/local/sbin/lvm")


def test_each_step_can_be_repeated_and_nothing_is_left(pair):
    a, b = pair.hosts
    free = a.seen().host.free
    assert a.seen().host.fingerprint != b.seen().host.fingerprint
    on_all(pair.hosts, soil)
    (web,) = pair.create([pair.row("web", 0)])
    write(a, "one")
    assert acknowledged(a)
    copy = a.do(web, "make extend attach connect initialise promote resize permit permit")
    assert copy.writable
    assert copy.published
    assert copy.permit
    assert copy.device_size == web.size
    assert stored(a) == stored(b) == "one"
    assert "secret" not in a.sh("cat /run/corolistener-mirror/*.conf")
    assert "still primary" in a.why_not(web, "delete")
    assert "has its disk" in a.why_not(renewed(web, a), "make")
    reader = a.sh("exec 3</dev/mirror/web; sleep 200 >/dev/null 2>&1 & echo $!")
    assert f"held open by process {reader.strip()} (sleep)" in a.why_not(web, "demote")
    a.sh(f"kill {reader}")
    for host in pair.hosts:
        assert host.do(web, "close close disconnect disconnect down down delete delete") == CopyState(web.id)
        assert host.sh("lvs; find /run/corolistener-mirror /run/drbd /dev/mirror /var/lib/drbd ! -type d") == ""
    assert a.seen().host.free == free


def test_writes_and_resyncs_wait_for_the_permit(pair, web):
    a, b = pair.hosts
    cut(pair, web)
    write(a, "alone")
    assert not acknowledged(a, 3)
    assert "not outdated" in b.why_not(web, "promote")
    a.start()
    assert a.do(web, "make").frozen  # LVM does not read the frozen device
    a.do(web, "permit")
    assert acknowledged(a)
    a.do(web, "forbid")
    a.computer.heal()
    a.until(web, lambda copy: copy.connected)
    time.sleep(4)
    assert stored(b) == ""
    assert a.do(web, "disconnect").link is Link.ALONE  # the kernel waits for the handler here
    a.do(web, "permit")
    reunite(pair, web)
    assert stored(b) == "alone"


def test_a_killed_handler_is_called_again(pair, web):
    """The handler needs neither the host's name, nor its files of DRBD, nor the daemon's stream of events."""
    a, _ = pair.hosts
    a.sh("hostname renamed; echo nonsense >/etc/drbd.d/broken.res; kill $(pgrep -P $(cat /run/agent.pid) -f 'events2 all')")
    freeze(pair, web)
    write(a, "late")
    a.do(web, "disconnect")
    time.sleep(3)
    a.sh("for pid in $(pgrep -f '^/bin/sh /.*/mirror fence-peer$'); do kill -9 $pid; done")
    assert not acknowledged(a, 2)
    a.do(web, "permit")
    assert acknowledged(a)
    reunite(pair, web)


def test_a_demoted_frozen_primary_can_go_on_alone(pair, web):
    a, b = pair.hosts
    freeze(pair, web)
    a.do(web, "demote permit promote")
    write(a, "again")
    assert acknowledged(a)
    reunite(pair, web)
    assert stored(b) == "again"


def test_a_frozen_primary_connects_during_a_growth(pair, web):
    a, b = pair.hosts
    web = replace(web, size=11 * MIB)
    freeze(pair, web)
    write(a, "waiting")
    a.do(web, "disconnect connect")
    assert not acknowledged(a, 2)
    reunite(pair, web)
    assert acknowledged(a)
    assert stored(b) == "waiting"


def test_an_orderly_down_spares_the_primary_a_freeze(pair, web):
    a, b = pair.hosts
    b.do(web, "down")
    write(a, "alone")
    assert acknowledged(a)
    copy = b.do(web, "attach")
    assert copy.disk is Disk.OUTDATED
    assert copy.link is Link.ALONE
    assert "permit" in b.why_not(web, "force")
    b.do(web, "permit")
    assert "not up to date" in b.why_not(web, "promote")
    b.do(web, "force")
    b.until(web, lambda copy: copy.writable)


def test_a_diskless_primary_gets_a_new_and_larger_copy(pair, web):
    a, b = pair.hosts
    soil(a)
    a.sh("dmsetup --noudevsync wipe_table vg0-mirror--web")
    write(a, "remote")
    assert acknowledged(a)
    a.until(web, lambda copy: copy.disk is Disk.DISKLESS)
    web = replace(renewed(web, a), size=21 * MIB)
    b.do(web, "permit extend")
    assert a.do(web, "make attach").serial == 2
    reunite(pair, web)
    b.do(web, "forbid")
    assert a.do(web, "resize").device_size == web.size
    assert stored(a) == stored(b) == "remote"


def test_an_interrupted_growth_shows_no_old_data(pair, web):
    a, b = pair.hosts
    on_all(pair.hosts, soil)
    grown = replace(web, size=30 * MIB)
    a.do(grown, "extend permit")
    wrap_lvm(b, "lvcreate", 'rm $0; /sbin/lvm "$@"; sync; exit 5')
    assert b.why_not(grown, "extend")
    b.boot()
    assert b.do(grown, "attach").volume_size < grown.size
    reunite(pair, grown)
    assert stored(b) == ""
    b.do(grown, "extend")
    assert a.do(grown, "forbid resize").device_size == grown.size
    assert stored(a) == stored(b) == ""


def test_copies_of_different_sizes_meet_again(pair, web):
    a, b = pair.hosts
    web = replace(web, size=11 * MIB)
    a.do(web, "permit disconnect")
    b.do(web, "disconnect")
    a.sh("drbdsetup resize 7400 --size 11M --assume-peer-has-space")
    reunite(pair, web)
    assert b.copy(web).device_size == web.size


def test_a_copy_attaches_after_it_has_outgrown_its_metadata(pair, web):
    a, b = pair.hosts
    web = replace(web, size=140 << 30)
    on_all(pair.hosts, lambda host: host.sh(f"lvextend -L 8M {DATA}.meta; lvextend -L 140G {DATA}"))  # spares the zeros
    a.do(web, "extend permit")
    b.do(web, "extend down attach")
    reunite(pair, web)
    assert a.do(web, "forbid resize").device_size == web.size
    assert b.do(web, "down attach").device_size == web.size


def test_what_is_not_ours_stays(pair):
    a, _ = pair.hosts
    a.sh("lvcreate -y -n mirror-web -L 4M vg0; drbdsetup new-resource mirror-db; drbdsetup new-minor mirror-db 7402 0")
    for name, slot, why in (("web", 0, "vg0/mirror-web is not"), ("db", 1, "mirror-db is not"), ("mail", 2, "/dev/drbd7402")):
        row = pair.row(name, slot)
        assert why in a.why_not(row, "make")
        a.do(row, "close delete")
    assert a.sh("lvs --noheadings -o name") == "mirror-web"
    server = a.sh("busybox nc -ll -p 7403 -e true >/dev/null 2>&1 & echo $!")
    a.start()
    assert a.seen().host.taken == (2, 3)
    row = pair.row("news", 3)
    a.do(row, "make attach")
    assert "port 7403" in a.why_not(row, "connect")
    a.sh(f"kill {server}; lvcreate -s -n backup -L 4M vg0/mirror-news")
    assert "vg0/backup is a snapshot" in a.why_not(row, "delete")


def test_the_largest_mirror_fills_the_group(pair):
    a, _ = pair.hosts
    a.sh("lvcreate -y -n other -l $(($(vgs --noheadings -o free_count) - 5)) vg0")
    assert poll(lambda: a.seen().host.free == 16 * MIB, 60, 1)
    assert "has room for 16 MiB" in a.why_not(pair.row("web", 0, 17 * MIB), "make")
    assert not a.seen().copies
    web = pair.row("web", 0, 16 * MIB)
    a.do(web, "make")
    assert "free" in a.why_not(replace(web, size=17 * MIB), "extend")


def test_a_takeover_needs_no_lvm(pair, web):
    _, b = pair.hosts
    wrap_lvm(b, "*", "exec sleep 50")
    b.start()
    copy = b.do(web, "permit disconnect promote")
    assert copy.primary
    assert copy.serial == 1
    assert b.seen().host.why


def test_a_new_address_takes_effect(pair, web):
    for host in pair.hosts:
        host.sh(f"ip address replace fd00::{host.me}/64 dev vec1 nodad")
        web = replace(web, sides=web.sides_with(host.me, replace(web.side_of(host.me), address=f"fd00::{host.me}")))
    for host in pair.hosts:
        host.do(web, "disconnect")
    reunite(pair, web)
    for host in pair.hosts:
        assert host.copy(web).route == web.route
        assert "fd00::" in host.sh("drbdsetup show")


def test_another_helper_prevents_a_connection(pair):
    a, _ = pair.hosts
    web = pair.row("web", 0)
    a.do(web, "make attach")
    a.sh(f"printf /bin/true >{helper.PARAMETER}")
    reasons = [a.why_not(web, "connect"), a.seen().host.why, lacks(a)]
    a.sh(f"printf /sbin/drbdadm >{helper.PARAMETER}")
    a.sh("mkdir -p /run/modprobe.d; echo options drbd usermode_helper=/bin/true >/run/modprobe.d/drbd.conf")
    reasons.append(lacks(a))
    a.sh("rm /run/modprobe.d/drbd.conf")
    assert all("usermode_helper is '/bin/true'" in why for why in reasons), reasons
    a.do(web, "connect")
    assert not a.seen().host.why


def test_a_disk_with_other_sectors_gets_no_copy(pair):
    a, _ = pair.hosts
    web = pair.row("web", 0)
    disk = a.sh("modprobe loop; truncate -s 40M /run/disk; losetup --find --show --sector-size 4096 /run/disk")
    a.sh(f"vgrename vg0 aside; vgcreate vg0 {disk}")
    try:
        assert "sectors of 4096 bytes, and the mirror has 512" in a.why_not(web, "make")
        assert a.seen().host.sector == 4096
        a.do(replace(web, sector=4096), "make attach delete")
    finally:
        a.sh(f"vgremove -y vg0; losetup -d {disk}; rm /run/disk; vgrename aside vg0")


def test_udev_ignores_the_data_of_guests(pair):
    a, _ = pair.hosts
    web = pair.row("web", 0)
    a.sh("mv /etc/lvm/lvmlocal.conf /run; /lib/systemd/systemd-udevd --daemon >/dev/null 2>&1")
    labels = "udevadm trigger --sysname-match 'dm-*' --sysname-match 'drbd*'; udevadm settle; ls /dev/disk/by-label"
    try:
        a.do(web, "make")
        a.sh(f"lvcreate -y -n mirror-apt -L 4M vg0; mke2fs -qL users /dev/vg0/mirror-apt; mke2fs -qL guests {DATA}")
        assert a.sh(labels) == "users"
        a.sh("vgchange -an vg0; rm /run/udev/rules.d/*; udevadm control --reload; vgchange -ay vg0")
        assert a.sh("ls /dev/vg0") == "mirror-apt"
        a.do(web, "attach")
        a.do(replace(web, size=20 * MIB), "extend")
        assert a.sh(labels) == "users"
        a.sh("lvcreate -s -n backup -L 4M vg0/mirror-web; test -b /dev/vg0/backup; lvremove -y vg0/backup")
        a.do(web, "delete")
        assert not a.sh("lvremove -y vg0 >/dev/null; ls /run/udev/rules.d")
    finally:
        a.sh("udevadm control --exit; rm -rf /run/udev; mv /run/lvmlocal.conf /etc/lvm")


def test_a_host_that_has_left_frees_its_unused_volumes(pair, web):
    a, b = pair.hosts
    leave = "import asyncio; from corolistener.effects.mirror.teardown import take_all_resources_down; "
    leave += "print(*asyncio.run(take_all_resources_down()))"
    assert "web stays up" in a.python(f"guest = open('/dev/mirror/web', 'r+b'); {leave}")
    assert a.copy(web).connected
    assert not b.python(leave)
    b.sh("lvremove -y vg0")
    write(a, "alone")
    assert acknowledged(a)


def test_a_volume_group_called_mirror_keeps_its_links(pair, web):
    a, _ = pair.hosts
    a.do(web, "demote")
    disk = a.sh("modprobe loop; truncate -s 40M /run/disk; losetup --find --show /run/disk")
    a.sh(f"rmdir /dev/mirror; vgcreate mirror {disk}; lvcreate -y -n web -L 4M mirror")
    try:
        assert "vgrename" in lacks(a)
        assert "vgrename" in a.why_not(web, "promote")
        a.do(web, "demote delete")
        assert a.sh("readlink /dev/mirror/web") == "/dev/mapper/mirror-web"
    finally:
        a.sh(f"vgremove -y mirror; losetup -d {disk}; rm /run/disk")


# -- scrubs


def corrupt(host, block):
    host.sh(f"echo rot | dd of={DATA} bs=4096 seek={block} conv=sync,nocreat oflag=direct")


def test_slices_find_each_difference_and_overwrite_none(pair):
    a, b = pair.hosts
    (web,) = pair.create([pair.row("web", 0, SLICE + 8 * MIB)])
    for block in (0, SLICE // 4096 - 1, SLICE // 4096):
        corrupt(b, block)
    assert a.do(web, "verify").differing == 8192
    write(a, "during")
    (outcome,), seen, _ = a.ask([ChangeMirror(0, MirrorStep.VERIFY, web, offset=SLICE)])
    assert not outcome.why
    assert seen.copies[0].differing == 12_288
    assert acknowledged(a)
    assert b.sh(f"dd if={DATA} bs=4096 skip={SLICE // 4096} count=1 iflag=direct status=none | tr -d '\\0'").strip() == "rot"


def test_a_host_without_the_hash_connects_at_the_second_attempt(pair, web):
    a, b = pair.hosts
    corrupt(b, 0)
    assert a.do(web, "verify").differing == 4096
    b.do(web, "down attach")
    a.do(web, "permit")
    assert poll(lambda: all(each.peer_good for each in on_all(pair.hosts, lambda host: host.do(web, "connect"))), 60, 2)
    assert a.copy(web).differing == 0
    assert stored(b) == ""
