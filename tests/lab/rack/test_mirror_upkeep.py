"""The upkeep in mirrors.md on the mirrored cluster, under guests that count their writes. The tests share one rack."""

import contextlib
import re
import time

import pytest

from corolistener.diagnosis.problems import find_problems
from lab import manual
from lab.rack.kernels.pair import CARD, LARGE_FRAMES_LOST
from lab.rack.mirror_recipe import HIDDEN, SECTORS, ThirdNodeRecipe, fail_disk, mend_disk
from lab.rack.mirror_story import LIMIT_S
from lab.rack.scribe import WROTE
from lab.rack.test_mirror_checks import BAD, DEVICE, spoil
from lab.rack.test_mirror_life import as_on_the_page, play

LARGE_WRITE = "systemd-run dd if=/dev/urandom of=/dev/mirror/web bs=8k seek=512 count=1 oflag=direct"
"""The guests write only single sectors."""
HOLDERS = {
    "dd": (
        "systemd-run --collect --unit backup sh -c 'dd if=/dev/mirror/web iflag=direct | sleep 3600'",
        'echo "process $(pgrep -x dd) (dd)"',
        "systemctl stop backup",
    ),
    "kpartx": (
        "dmsetup create web1 --readonly --table '0 8 linear /dev/mirror/web 0'",
        "echo the device /dev/mapper/web1",
        "dmsetup remove --retry web1",
    ),
}
"""The commands that begin a holder, print its name, and end it."""


@pytest.fixture(scope="module")
def founded(package):
    with ThirdNodeRecipe(package) as rack:
        rack.found()
        yield rack


@pytest.fixture
def story(founded):
    return as_on_the_page(founded)


def page(heading):
    return manual.steps("mirrors", heading)


def problem(story, code):
    """Wait for a problem, and return it with its remedy."""

    def found():
        status = story.host.ask("status")
        return [each for each in find_problems(status) if each["code"] == code] if status else []

    story.rack.wait_for(found, code, LIMIT_S, 3)
    (each,) = found()
    print(f"{code} after {time.time() - story.at:.0f} s: {each['text']}; {each['remedy']}")
    return f"{each['text']}; {each['remedy']}"


def test_a_scrub_finds_a_difference_and_a_bad_sector(story):
    host = story.host
    assert re.search(r"mirror_verify_days = 30", host.sh("corolistener settings show"))
    play(story, *page("Scrub"))
    story.peer.sh("echo rot | dd of=/dev/vg0/mirror-web bs=4096 seek=999 conv=sync,nocreat oflag=direct")
    assert "differ in 4 KiB" in host.sh("corolistener mirror verify web")
    assert "needs no repair" in problem(story, "mirror-differs")
    story.peer.sh("dd if=/dev/urandom of=/dev/vg0/mirror-web bs=1M seek=8 count=1 conv=nocreat oflag=direct")
    host.sh("corolistener mirror verify web")
    for command in re.findall(r"`(corolistener [^`]+)`", problem(story, "mirror-differs-widely")):
        host.sh(command)
    assert "are equal" in host.sh("corolistener mirror verify web")
    spoil(host)
    assert "has broken off" in host.sh("! corolistener mirror verify web 2>&1")
    problem(story, "mirror-disk-failed")
    story.await_writes()
    host.sh("corolistener mirror repair web")
    story.end()


def test_a_bad_sector_in_the_only_current_copy(story):
    host = story.host
    fail_disk(story.peer)
    problem(story, "mirror-disk-failed")
    story.await_writes()
    mend_disk(story.peer)
    host.sh("corolistener mirror repair db")
    spoil(host)
    assert f"n1 cannot read the sectors {BAD} of web" in host.sh("! corolistener mirror repair web 2>&1")
    assert "--zero-unreadable" in problem(story, "mirror-unreadable")
    story.await_writes()
    assert "512 bytes are zeros now" in host.sh("corolistener mirror repair web --zero-unreadable --yes")
    assert "0 badblock" in host.sh(f"dmsetup message {DEVICE} 0 countbadblocks")
    story.end()


def test_a_slow_disk_is_named_and_taken_offline(story):
    table = f"0 {SECTORS} delay /dev/ubdb {HIDDEN} 0 /dev/ubdb {HIDDEN} 3000"
    story.peer.sh(f"modprobe dm-delay; dmsetup load disk --table '{table}'; dmsetup resume --nolockfs --noflush disk")
    assert "on n2 is slow: a write takes 3" in problem(story, "mirror-disk-slow")
    offline, repair = page("A disk is slow")
    play(story, offline)
    since = time.time()
    time.sleep(20)
    counts = {name: len(scribe.reports(WROTE, since)) for name, scribe in story.rack.scribes.items()}
    print("writes in 20 s:", counts)
    assert counts["web"] > 2 * counts["db"]
    mend_disk(story.peer)
    play(story, repair)
    story.end()


def test_a_link_that_drops_large_frames_is_named(story):
    story.host.sh(LARGE_FRAMES_LOST)
    try:
        story.host.sh(LARGE_WRITE)
        said = problem(story, "mirror-kept-apart")
        (ping,) = re.findall(r"`(ping [^`]+)`", said)
        assert f"{CARD}, MTU 1500" in said
        assert "1 packets transmitted, 0 received" in story.host.sh(f"{ping} -c 1 -W 2", check=False)
        story.await_writes("web")
    finally:
        story.host.sh(f"tc qdisc del dev {CARD} root")
    story.host.sh(f"{ping} -c 1 -W 2; corolistener mirror repair web")
    story.end()


def test_a_restore_while_the_other_host_is_down(story):
    host = story.host
    story.rack.run(host, "corolistener settings set vms.resync_bandwidth_mib=4")
    story.peer.power_off()
    story.await_boot("db")
    assert "--degraded" in host.sh("! corolistener mirror create old 16M --from /root/web.qcow2 2>&1")
    assert "ONE current copy" in host.sh("corolistener mirror create old 16M --from /root/web.qcow2 --degraded")
    story.end(guests=["db"], hosts=[story.peer])
    story.peer.sh("cmp -n 512 /dev/vg0/mirror-old /mnt/scribe.img")
    assert "are equal" in host.sh("corolistener mirror verify old")
    assert "c-min-rate" in host.sh("drbdsetup show mirror-old | grep -E 'c-min-rate\\s+0k'")
    host.sh("corolistener mirror remove old --yes; corolistener settings unset vms.resync_bandwidth_mib")


@contextlib.contextmanager
def held(story, kind):
    """Yield the reason that a refusal must give."""
    begin, name, end = HOLDERS[kind]
    story.host.sh(begin)
    try:
        story.await_writes("web")
        yield f"{story.host.sh(name).strip()} holds the mirror web open"
    finally:
        story.host.sh(end)


def failure_of(node, command):
    return node.sh(f"if {command} 2>&1; then exit 1; fi")


@pytest.mark.parametrize("kind", HOLDERS)
def test_the_guest_stays_until_the_holder_has_ended(story, kind):
    host = story.host
    ours = f"corolistener vm migrate web --to {story.peer.name}"
    (users,) = (each for each in manual.commands("vms", "Live migration") if each.startswith("virsh"))
    with held(story, kind) as why:
        for command in (ours, users.replace("192.0.2.1", story.peer.address()), f"corolistener drain {host.name}"):
            assert why in failure_of(host, command)
            story.rack.wait_for(story.rack.is_whole, "each mirror has one primary", LIMIT_S)
            story.await_writes("web")
        host.sh(f"corolistener maintenance {host.name} off")
        assert story.rack.holder() is host
    host.sh(ours)
    assert story.rack.holder() is story.peer
    story.end()
