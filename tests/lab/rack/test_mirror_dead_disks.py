"""Disks that die unnoticed, on two real kernels (safety rule 52, points 10 to 12)."""

import time

from corolistener.core.model.mirrors import Disk, Link
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep
from corolistener.effects.mirror import helper, names, resident
from lab.machine import CHECKOUT, poll
from lab.rack.computer import STORAGE
from lab.rack.test_mirror_steps import acknowledged, cut, kernels, pair, reunite, stored, web, write

__all__ = ["kernels", "pair", "web"]

DATA = "vg0-mirror--web"
BOTH = f"{DATA} {DATA}.meta"
SWITCH = "dmsetup --noudevsync resume --nolockfs --noflush $name"
READ = "dd if=/dev/mirror/web bs=4096 count=1 iflag=direct status=none | tr -d '\\0'"
METADATA_S = 7
"""DRBD stores changed metadata within 5 s. That write would notice a dead disk."""


def fail(host, volumes=BOTH):
    host.sh(f"""
        for name in {volumes}; do
            dmsetup table $name >/run/$name.table
            sed 's/linear.*/error/' /run/$name.table | dmsetup load $name
            {SWITCH}
        done
    """)


def mend(host, volumes=BOTH):
    host.sh(f"for name in {volumes}; do dmsetup load $name </run/$name.table; {SWITCH}; done")


def has_parted(copy):
    return copy.disk is Disk.DISKLESS and copy.link is Link.ALONE


def go_on_alone(pair, web):
    a, _ = pair.hosts
    cut(pair, web)
    a.do(web, "permit")
    write(a, "newer")
    assert acknowledged(a)


def test_a_dead_disk_meets_the_stale_copy(pair, web):
    """0.6.0 served the stale copy. Once the peer has caught up, it does serve, in spite of the permit."""
    a, b = pair.hosts
    go_on_alone(pair, web)
    fail(a)
    a.sh(f"(timeout 60 sh -c 'until grep ds:Failed /proc/drbd; do :; done'; {READ} >/run/found) >/dev/null 2>&1 &")
    a.computer.heal()
    a.until(web, has_parted)
    assert not a.sh("cat /run/found")
    mend(a)
    assert a.do(web, "permit attach").writable
    assert poll(lambda: a.sh("cat /run/found"), 60, 0.5) == "newer"
    reunite(pair, web)
    assert stored(b) == "newer"

    assert poll(lambda: a.computer.succeeds("test -e /run/corolistener-mirror/mirror-web.paired"), 30, 0.5)
    fail(a)
    write(a, "remote")
    assert acknowledged(a)
    assert stored(b) == "remote"


def test_a_source_that_fails_under_a_write_needs_a_reset_and_a_repair(pair, web):
    a, b = pair.hosts
    go_on_alone(pair, web)
    a.sh("drbdsetup pause-sync 7400")
    a.computer.heal()
    b.until(web, lambda copy: copy.disk is Disk.INCONSISTENT)
    fail(a, DATA)
    write(a, "waiting")
    a.until(web, has_parted)
    mend(a, DATA)
    assert "failed during a resync" in a.why_not(web, "attach")
    (refusal,), _, _ = a.ask([ChangeMirror(0, MirrorStep.ATTACH, web, repairs=True)])
    assert "reset it" in refusal.why
    assert not acknowledged(a, 3)
    a.sh("sync /var/lib/drbd")
    a.boot()
    a.do(web, "attach permit")
    reunite(pair, web)
    assert stored(a) == stored(b) == "newer"


def freeze_under_writes(host, web):
    host.computer.cut(STORAGE)
    without_flush = "dd of=/dev/mirror/web bs=4096 conv=sync,nocreat oflag=direct"
    more = f"for block in 1 2 3; do {without_flush} if=/dev/zero seek=$block count=1 & done"
    host.sh(f"({more}; echo waiting | {without_flush} && wait && touch /run/acknowledged) >/dev/null 2>&1 &")
    host.until(web, lambda copy: copy.frozen)
    assert stored(host) == "waiting"


def go_on_through_the_peer(pair, web):
    a, b = pair.hosts
    a.computer.heal()
    b.do(web, "permit connect")
    a.do(web, "connect")
    assert acknowledged(a), a.computer.console()[-4000:]
    assert stored(b) == "waiting"
    a.until(web, lambda copy: copy.writable)
    write(a, "later")
    assert acknowledged(a)
    mend(a)
    a.do(web, "attach")
    reunite(pair, web)


def test_a_disk_that_dies_in_a_freeze_is_found_and_the_peer_gets_the_waiting_write(pair, web):
    a, _ = pair.hosts
    freeze_under_writes(a, web)
    time.sleep(METADATA_S)
    fail(a)
    a.until(web, lambda copy: copy.failing)
    assert not acknowledged(a, 1)
    a.computer.heal()
    a.until(web, lambda copy: copy.disk is Disk.DISKLESS)  # the link stays if a listing has seen both copies UpToDate
    go_on_through_the_peer(pair, web)


def test_a_promotion_that_finds_the_disk_dead_resets_no_host(pair, web):
    """The promotion holds DRBD's lock, and waits for the handler."""
    _, b = pair.hosts
    cut(pair, web)
    b.do(web, "permit")
    fail(b)
    b.why_not(web, "promote")
    b.until(web, has_parted)
    mend(b)


def test_an_attach_removes_the_permit_of_an_earlier_mirror(pair):
    """With 0.6.0, the new mirror wrote alone without a row, and a failover lost those writes."""
    a, _ = pair.hosts
    a.do(pair.row("web", 0), "permit")
    (web,) = pair.create([pair.row("web", 0)])
    cut(pair, web)
    write(a, "alone")
    assert not acknowledged(a, 3)
    reunite(pair, web)


DYING_SYSTEM = """
import fcntl, mmap, os, struct, time
from corolistener.host import kernel
EXT4_IOC_SHUTDOWN, NO_FLUSH, MCL_CURRENT = 0x8004587D, 2, 1
console = os.open("/dev/kmsg", os.O_WRONLY)
mirror = os.open("/dev/mirror/web", os.O_RDONLY | os.O_DIRECT)
states = os.open("/proc/drbd", os.O_RDONLY)
block = mmap.mmap(-1, 4096)
kernel.system_call("mlockall", MCL_CURRENT)
fcntl.ioctl(os.open("/", os.O_RDONLY), EXT4_IOC_SHUTDOWN, struct.pack("I", NO_FLUSH))
os.write(console, b"<2>the system's disk is dead\\n")
for _ in range(3000):
    if b"ds:UpToDate" not in os.pread(states, 4096, 0):
        break
    time.sleep(0.1)
os.preadv(mirror, [block], 0)
os.write(console, b"<2>the guest has read: " + block[:5] + b"\\n")
"""
"""The guest is idle until DRBD has noticed the failure. No program can be started meanwhile."""
PAGE_OUT = f"""
import glob, mmap
MADV_PAGEOUT = 21
for name in glob.glob("{resident.DIRECTORY}/*") + glob.glob("{names.RUN}/*.conf"):
    with open(name, "r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
        pages.read()
        pages.madvise(MADV_PAGEOUT)
"""
EMPTY_SWAP_CACHE = f"""
    echo "$(awk '/^SwapCached/ {{ print $2 }}' /proc/meminfo)K swappiness=max" >/run/cgroup/memory.reclaim || true
    [ $(fincore --noheadings --output PAGES {names.RUN}/mirror-web.conf) = 0 ]
"""
"""A page that was written to swap stays in memory until the next reclaim."""


def lose_the_swap(host):
    """The handler's files go to swap, if they can."""
    host.sh("""
        lvcreate --yes --zero n --size 32M --name swap vg0
        dmsetup mknodes
        mkswap /dev/mapper/vg0-swap
        swapon /dev/mapper/vg0-swap
        mkdir -p /run/cgroup
        mount -t cgroup2 none /run/cgroup
    """)
    host.python(PAGE_OUT)
    assert poll(lambda: host.computer.succeeds(EMPTY_SWAP_CACHE), 30, 1)
    fail(host, "vg0-swap")


def test_the_system_dies_with_the_only_current_disk(pair, web):
    """The swap dies too. The handler cannot disconnect, and must reset its host."""
    a, b = pair.hosts
    write(a, "older")
    assert acknowledged(a)
    go_on_alone(pair, web)
    boots = a.computer.boots()
    time.sleep(METADATA_S)
    lose_the_swap(a)
    fail(a)
    a.computer.write("/run/guest.py", DYING_SYSTEM)
    a.computer.succeeds(f"sync; cd {CHECKOUT}; PYTHONPATH=. .venv/bin/python /run/guest.py >/dev/null 2>&1 &")
    assert poll(lambda: "the system's disk is dead" in a.computer.console(), 60, 0.5)
    a.computer.heal()
    assert poll(lambda: a.computer.boots() > boots or "the guest has read" in a.computer.console(), 180, 0.5)
    assert "the guest has read" not in a.computer.console()
    b.until(web, lambda copy: not copy.connected)
    assert not b.copy(web).good
    a.boot()
    a.do(web, "attach permit")
    reunite(pair, web)
    assert stored(b) == "newer"


def test_check_names_a_mirror_without_its_handler(pair, web):
    a, _ = pair.hosts
    risk = "from corolistener.cli.checks.mirror_host import dead_disk_risk; print(dead_disk_risk())"
    a.sh(f"printf /sbin/drbdadm >{helper.PARAMETER}")
    assert "not in memory" in a.python(risk)
    a.sh("drbdsetup disk-options 7400 --on-io-error=detach")
    assert "web lacks its handler" in a.python(risk)
    a.start()
    a.do(web, "connect")
    assert not a.python(risk)
