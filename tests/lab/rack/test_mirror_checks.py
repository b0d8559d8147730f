"""Scrubs, bad sectors and slow disks on two real kernels."""

from dataclasses import replace

from corolistener.core.model.mirrors import Disk, MirrorStage
from corolistener.core.model.upkeep import SLICE
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep
from lab.machine import poll
from lab.rack.bare_pair import MIB
from lab.rack.rack import on_all
from lab.rack.test_mirror_steps import DATA, acknowledged, kernels, pair, stored, web, write

__all__ = ["kernels", "pair", "web"]

DEVICE = "vg0-mirror--web"
BAD = 9000


def remap(host, target):
    """`target` has $disk and $start for the place of the volume."""
    host.sh(f"""
        set -- $(dmsetup table {DEVICE})
        disk=$4 start=$5
        modprobe dm-{target.split()[0]}
        dmsetup load {DEVICE} --table "0 $2 {target}"
        dmsetup --noudevsync resume --nolockfs {DEVICE}
    """)


def spoil(host):
    """Like a real one, this sector works again when it has been written."""
    remap(host, "dust $disk $start 512")
    start = int(host.sh(f"dmsetup table {DEVICE}").split()[4])
    host.sh(f"dmsetup message {DEVICE} 0 addbadblock {start + BAD}; dmsetup message {DEVICE} 0 enable")


def soil(host, block):
    host.sh(f"echo rot | dd of={DATA} bs=4096 seek={block} conv=sync,nocreat oflag=direct")


def test_slices_find_each_difference_and_overwrite_none(pair):
    a, b = pair.hosts
    (web,) = pair.create([pair.row("web", 0, SLICE + 8 * MIB)])
    for block in (0, SLICE // 4096 - 1, SLICE // 4096):
        soil(b, block)
    assert a.do(web, "verify").differing == 8192
    write(a, "during")
    (outcome,), seen, _ = a.ask([ChangeMirror(0, MirrorStep.VERIFY, web, offset=SLICE)])
    assert (outcome.why, seen.copies[0].differing) == ("", 12_288)
    assert acknowledged(a)
    assert b.sh(f"dd if={DATA} bs=4096 skip={SLICE // 4096} count=1 iflag=direct status=none | tr -d '\\0'").strip() == "rot"
    print("retries at a slice's end:", a.sh("dmesg | grep -c 'Retrying drbd_rs_del_all' || true"))


def test_a_host_without_the_hash_connects_at_the_second_attempt(pair, web):
    a, b = pair.hosts
    soil(b, 0)
    assert a.do(web, "verify").differing == 4096
    b.do(web, "down attach")
    a.do(web, "permit")
    assert poll(lambda: all(each.peer_good for each in on_all(pair.hosts, lambda host: host.do(web, "connect"))), 60, 2)
    assert (a.copy(web).differing, stored(b)) == (0, "")


def test_a_scrub_detaches_a_bad_disk_and_the_guest_goes_on(pair, web):
    a, b = pair.hosts
    spoil(a)
    assert a.why_not(web, "verify") == "a disk or the link has failed"
    a.until(web, lambda copy: copy.disk is Disk.DISKLESS and copy.writable)
    write(a, "later")
    assert acknowledged(a)
    assert stored(b) == "later"


def test_a_bad_sector_is_found_and_replaced_under_the_guest(pair, web):
    a, _ = pair.hosts
    write(a, "data")
    assert acknowledged(a)
    assert a.do(web, "read").unreadable == ()
    spoil(a)
    copy = a.do(web, "read")
    assert (copy.unreadable, copy.good) == (((BAD, 1),), True)
    overwrite = f"surface.zero_unreadable_sectors({DATA!r}, 512, (({BAD - 1}, 3),))"
    assert a.python(f"from corolistener.effects.mirror import surface; print({overwrite})").strip() == "512"
    assert a.do(web, "read").unreadable == ()
    assert stored(a) == "data"


def test_a_slow_disk_is_seen_only_on_its_host(pair, web):
    a, b = pair.hosts
    remap(b, "delay $disk $start 0 $disk $start 1500")
    a.sh("timeout 70 sh -c 'while dd if=/dev/zero of=/dev/mirror/web count=1 oflag=direct; do :; done' >/dev/null 2>&1 &")
    b.until(web, lambda copy: copy.write_ms)
    assert (a.copy(web).write_ms, b.copy(web).write_ms >= 1000) == (0, True)
    a.sh("pkill timeout || true")
    assert poll(lambda: not a.computer.succeeds("pgrep -x dd"), 30, 0.5)


def test_a_mirror_begins_alone_and_the_other_copy_follows(pair):
    a, b = pair.hosts
    row = replace(pair.row("web", 0), sole=a.me, accepted=True)
    assert a.do(row, "make attach permit force demote").good
    row = replace(row, stage=MirrorStage.READY, accepted=False)
    a.boot()
    assert a.do(row, "attach permit promote connect").writable
    write(a, "restored")
    assert acknowledged(a)
    b.do(row, "make attach connect")
    b.until(row, lambda copy: copy.good)
    assert stored(b) == "restored"
