"""The tasks of docs/guide/mirrors.md with their outputs, and what failing disks do. The tests share one rack."""

import re
import time

import pytest

from lab import manual
from lab.rack.mirror_recipe import ThirdNodeRecipe, fail_disk, hang_disk, mend_disk
from lab.rack.mirror_story import LIMIT_S, Story
from lab.rack.test_mirror_events import STILL_S, assert_web_waits, cut_link


@pytest.fixture(scope="module")
def founded(package):
    with ThirdNodeRecipe(package) as rack:
        rack.found()
        yield rack


@pytest.fixture
def story(founded):
    return as_on_the_page(founded)


def as_on_the_page(rack):
    if rack.repair() is not rack.nodes[0]:
        rack.nodes[0].sh("corolistener vm migrate web --to n1")
    return Story(rack)


def smaller(text):
    return text.replace("20G", "16M").replace("30G", "24M")


def play(story, *steps):
    """Type these steps of the page, and compare their outputs. Return the last output."""
    for step in steps:
        (node,) = (each for each in story.rack.nodes if each.name == step.host)
        said = story.rack.run(node, smaller(step.command).replace("192.0.2.2", story.peer.address()))
        assert manual.lacking([smaller(line) for line in step.shown], said) == []
    return said


def page(heading):
    return manual.steps("mirrors", heading)


def refusal(story, command):
    (line,) = story.rack.run(story.peer, f"! corolistener mirror {command}").splitlines()
    return line


def volumes(story):
    return [node.sh("lvs -o name,size") for node in story.rack.pair]


def test_the_life_of_a_disk(story):
    before = volumes(story)
    play(story, *page("Look at them"), *page("Add, grow and remove a disk"))
    assert "has room for" in refusal(story, "create big 1T")
    assert "the VM web names it" in refusal(story, "remove web --yes")
    assert volumes(story) == before
    story.rack.run(story.host, "corolistener mirror grow db 32M")
    assert f"{32 << 20}" in story.peer.sh("virsh domblkinfo db vda | grep Capacity")
    story.end()


def test_backups_and_snapshots(story):
    host = story.host
    host.sh("""
        lvcreate --snapshot --size 8M --name moment vg0/mirror-web
        cmp -n 512 /dev/vg0/moment /mnt/scribe.img
        lvremove --yes vg0/moment
    """)
    assert "raw" in host.sh("! virsh snapshot-create-as web")
    assert "raw" in host.sh("! virsh checkpoint-create-as web")
    story.end()


def test_a_disk_fails(story):
    """For `web`, its own disk fails. For `db`, that of the other host does."""
    migrate, repair = page("A disk has failed")
    fail_disk(story.host)
    story.rack.wait_for(lambda: story.copy("web", story.host, story.peer).get("state") == "failed", "the copy fails", LIMIT_S)
    story.await_writes()
    assert "FAILED" in story.rack.run(story.peer, "corolistener status || true")
    play(story, migrate)
    mend_disk(story.host)
    play(story, repair)
    story.peer.sh("corolistener mirror repair db")
    story.end()


def test_a_disk_hangs(story):
    hang_disk(story.host)
    story.await_boot("web")
    story.await_writes()
    story.end(["web"], [story.host])


def test_the_source_of_a_resync_dies(story):
    cut_link(story)
    for node in story.rack.pair:  # they exchange this option when they connect
        node.sh("drbdsetup disk-options 7400 --c-max-rate=250k")
    story.host.sh("dd if=/dev/urandom of=/dev/mirror/web bs=1M seek=2 count=14 oflag=direct")
    story.host.heal()
    story.rack.wait_for(lambda: story.copy("web", story.peer, story.peer).get("percent"), "the resync advances", LIMIT_S)
    assert "copy of web is behind" in story.rack.run(story.peer, "corolistener status || true")
    story.host.power_off()
    assert_web_waits(story)
    story.peer.sh("drbdsetup disk-options 7400 --c-max-rate=250M")
    story.end(["web"], [story.host])


def test_both_lose_their_power_and_one_is_recovered(story):
    rack = story.rack
    recover, discard = page("A copy is lost for good")
    for node in rack.pair:
        node.power_off()
    story.host.power_up()
    rack.wait_for(lambda: rack.members() == 2, "the host has met the third node")
    story.assert_still("web", STILL_S)
    play(story, recover)
    story.await_writes()
    story.peer.power_up()
    rack.wait_for(lambda: story.copy("web", story.peer, story.host).get("disk") == "consistent", "the other host is back")
    kept = rack.stored(story.peer, "web")
    time.sleep(STILL_S)
    assert rack.stored(story.peer, "web") == kept
    play(story, discard)
    story.peer.sh("corolistener mirror discard db --on n2 --yes")
    story.end(["web", "db"], rack.pair)


def test_the_survivor_boots_alone_and_the_dead_host_is_replaced(story):
    rack = story.rack
    story.peer.power_off()
    story.await_boot("db")
    story.await_writes()
    story.host.power_off()
    story.host.power_up()
    story.await_writes()
    token = re.search(r"within an hour: (\w+)", play(story, *page("Replace a dead host")))[1]
    rack.reinstall(story.peer)
    rack.typed(story.peer, "corolistener join", token)
    story.end(["web", "db", "db"], rack.pair)


def test_a_disk_moves_to_a_share_and_back(story):
    story.rack.add_share("vers=4.1")
    play(story, *page("Move a disk to a share, and back"))
    story.end(["web", "web"])
    story.peer.sh("corolistener plan --lose n1")
