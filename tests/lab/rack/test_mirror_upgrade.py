"""A mirrored pair with qnetd goes from the previous release to this package, and then gets a third node.

The guests write all the time. The tests share one rack, and the last one leaves it without qnetd.
"""

import shlex
import time

import pytest
from released.trees import oldest_member
from unit.effects.vm.drivers.test_latch_0_8 import ADD_LATCH

from lab import manual
from lab.install.test_install import invitation
from lab.rack.mirror_recipe import MirrorRecipe
from lab.rack.mirror_story import Story
from lab.rack.scribe import BOOTED
from lab.rack.updates import await_new_keepers, install


@pytest.fixture(scope="module")
def upgraded(package, package_of):
    """`web` migrates both ways while the hosts have different releases."""
    with MirrorRecipe(package_of(oldest_member())) as rack:
        rack.found()
        story = Story(rack)
        rack.replace_package(package)
        story.host.sh(f"virsh qemu-monitor-command web {shlex.quote(ADD_LATCH)}")  # as an interrupted migration leaves it
        install(story.host, package.stem)
        await_new_keepers(rack)
        for target in (story.peer, story.host):
            story.host.sh(f"corolistener vm migrate web --to {target.name}")
            assert rack.repair() is target
        install(story.peer, package.stem)
        await_new_keepers(rack)
        story.end()
        yield rack


def test_a_power_loss_after_the_upgrade(upgraded):
    story = Story(upgraded)
    story.host.power_off()
    story.await_boot("web")
    story.await_writes()
    story.end(["web"], [story.host])


def test_a_third_node_replaces_qnetd(upgraded):
    third = upgraded.add_third()
    named = {node.name: node for node in upgraded.nodes}
    began = time.time()
    token = ""
    for step in manual.steps("mirrors", "From qnetd to a third node"):
        said = upgraded.run(named[step.host], upgraded.adapted(step.command), token)
        assert manual.lacking(step.shown, said) == []
        if step.command == "corolistener init":
            token = invitation(said)[1].strip()
    upgraded.qnetd.stop()
    upgraded.writes()
    for scribe in upgraded.scribes.values():
        assert scribe.lost(began) == 0
        assert scribe.reports(BOOTED, began) == []

    assert not third.succeeds("command -v virsh || command -v lvm || command -v drbdadm")
    assert [each["watchdog_ms"] for each in upgraded.ask("status")["nodes"] if each["name"] == third.name] == [0]
    third.sh("corolistener check; corolistener mirror list")
