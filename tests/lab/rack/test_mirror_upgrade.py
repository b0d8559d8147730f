"""A mirrored pair goes from the previous release to this package under writing guests, which migrate both ways meanwhile.

It then survives faults.
"""

import shlex
import shutil

import pytest
from released.trees import oldest_member
from unit.effects.vm.drivers.test_latch_0_8 import ADD_LATCH

from lab import packages
from lab.rack.computer import RING, STORAGE
from lab.rack.mirror_recipe import MirrorRecipe, fail_disk, mend_disk
from lab.rack.mirror_story import LIMIT_S, Story
from lab.rack.test_mirror_events import STILL_S, cut_link
from lab.rack.updates import await_new_keepers, install

PERMITS = "find /run/corolistener-mirror -name '*.permit'"


@pytest.fixture(scope="module")
def upgraded(package, tmp_path_factory):
    with MirrorRecipe(packages.build(tmp_path_factory.mktemp("former"), oldest_member())) as rack:
        rack.found()
        story = Story(rack)
        shutil.copy(package, rack.lab.directory / "good.deb")
        story.host.sh(f"virsh qemu-monitor-command web {shlex.quote(ADD_LATCH)}")  # as an interrupted migration leaves it
        install(story.host, "good")
        await_new_keepers(rack)
        for target in (story.peer, story.host):
            story.host.sh(f"corolistener vm migrate web --to {target.name}")
            assert rack.repair() is target
        install(story.peer, "good")
        await_new_keepers(rack)
        story.end()
        yield rack


def test_the_only_current_disk_dies_under_an_idle_guest(upgraded):
    story = Story(upgraded)
    cut_link(story)
    story.host.sh("virsh suspend web")
    fail_disk(story.host)
    story.host.heal()
    upgraded.wait_for(lambda: story.copy("web", story.host, story.peer).get("state") == "failed", "the copy fails", LIMIT_S)
    story.host.sh("systemd-run virsh resume web")
    story.await_writes("db")
    story.assert_still("web", STILL_S)
    assert "corolistener mirror repair web" in upgraded.run(story.peer, "corolistener status || true")
    mend_disk(story.host)
    for name in upgraded.scribes:
        upgraded.run(story.peer, f"corolistener mirror repair {name}")
    story.end()


def test_a_mirror_gets_the_name_of_a_removed_one(upgraded):
    story = Story(upgraded)
    story.host.sh("corolistener mirror create mail 8M")
    cut_link(story)
    story.host.sh("corolistener mirror remove mail --yes")
    upgraded.repair()
    upgraded.add_vm("mail", story.host)
    story = Story(upgraded)
    assert not story.host.sh(PERMITS)
    story.host.cut(RING, STORAGE)
    story.await_boot("mail")
    story.host.power_off()
    story.await_writes()
    story.end(["web", "mail"], [story.host])
