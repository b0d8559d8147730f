"""What happens to the third node of a mirrored pair. The tests share one rack, which begins with qnetd."""

import time

import pytest

from lab import manual
from lab.install.test_install import invitation
from lab.rack.computer import STORAGE
from lab.rack.mirror_recipe import MirrorRecipe
from lab.rack.mirror_story import LIMIT_S, Story
from lab.rack.scribe import BOOTED
from lab.rack.test_mirror_events import STILL_S


def replace_qnetd(rack):
    """Type the page's commands. No guest may boot, or lose a write."""
    rack.add_third()
    named = {node.name: node for node in rack.nodes}
    began = time.time()
    token = ""
    for step in manual.steps("mirrors", "From qnetd to a third node"):
        said = rack.run(named[step.host], rack.adapted(step.command), token)
        assert manual.lacking(step.shown, said) == []
        if step.command == "corolistener init":
            token = invitation(said)[1].strip()
    rack.qnetd.stop()
    rack.writes()
    assert not any(each.lost(began) or each.reports(BOOTED, began) for each in rack.scribes.values())


@pytest.fixture(scope="module")
def converted(package):
    with MirrorRecipe(package) as rack:
        rack.found()
        replace_qnetd(rack)
        yield rack


@pytest.fixture
def story(converted):
    return Story(converted)


def is_master(rack, node):
    return any(each["name"] == node.name and each["role"] == "M" for each in rack.ask("status").get("nodes", []))


def make_third_master(story):
    rack = story.rack
    story.peer.sh(f"corolistener node edit {rack.third.name} --priority 200")
    rack.wait_for(lambda: is_master(rack, rack.third), "the third node is master", LIMIT_S)


def lose_third(story):
    rack = story.rack
    rack.third.power_off()
    rack.wait_for(lambda: rack.members() == 2, "the hosts have noticed the loss", LIMIT_S)
    story.await_writes()


def lose_host(story):
    story.host.power_off()
    story.await_boot("web")
    story.await_writes()


def test_all_is_well(story):
    assert not story.rack.third.succeeds("command -v virsh || command -v lvm || command -v drbdadm")
    assert [each["watchdog_ms"] for each in story.rack.ask("status")["nodes"] if each["name"] == "n3"] == [0]
    story.rack.third.sh("corolistener check; corolistener mirror list; corolistener plan --lose n1")


def test_a_host_dies_and_the_cable_loses_its_address(story):
    """systemd-networkd does that to a direct cable, unless it ignores the carrier."""
    address = f"{story.peer.address(STORAGE)}/24"
    story.host.power_off()
    story.peer.sh(f"ip address del {address} dev vec1")
    story.await_boot("web")
    story.await_writes()
    story.peer.sh(f"ip address add {address} dev vec1")
    story.end(guests=["web"], hosts=[story.host])


def test_the_third_node_is_reinstalled_and_then_a_host_dies(story):
    """While it is dead, the hosts also lose the mirrors' link for a time."""
    rack = story.rack
    lose_third(story)
    story.host.cut(STORAGE)
    story.await_writes()
    story.host.heal()
    rack.reinstall(rack.third)
    said = rack.run(story.host, f"corolistener node add {rack.third.address()}")
    rack.join(rack.third, said.split()[-1])
    rack.repair()
    lose_host(story)
    story.end(["web"], [story.host, rack.third])


def test_a_host_dies_while_the_third_node_is_dead(story):
    """The other host has no quorum until the third node returns. Its guest keeps its memory."""
    third = story.rack.third
    lose_third(story)
    story.host.power_off()
    story.await_log("quorum-lost", story.peer)
    story.assert_still("db", STILL_S)
    third.power_up()
    story.await_boot("web")
    story.await_writes()
    story.end(["web"], [story.host, third])


def test_a_host_dies_while_the_third_node_is_master(story):
    make_third_master(story)
    lose_host(story)
    assert is_master(story.rack, story.rack.third)
    story.end(["web"], [story.host])


def test_the_third_node_dies_as_master(story):
    make_third_master(story)
    lose_third(story)
    story.end(hosts=[story.rack.third])
