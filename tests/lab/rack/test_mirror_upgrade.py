"""A mirrored pair goes from 0.6.0 over the previous protocol level to this package under writing guests.

It then survives what loses writes with 0.6.0.
"""

import shutil

import pytest
from released.trees import oldest_member

from lab import packages
from lab.rack.computer import RING, STORAGE
from lab.rack.mirror_recipe import MirrorRecipe, fail_disk, mend_disk
from lab.rack.mirror_story import LIMIT_S, Story
from lab.rack.test_mirror_events import STILL_S, cut_link
from lab.rack.updates import await_new_keepers, install

FIRST_WITH_MIRRORS = "bd1d9186"
PERMITS = "find /run/corolistener-mirror -name '*.permit'"


@pytest.fixture(scope="module")
def upgraded(package, tmp_path_factory):
    last = packages.build(tmp_path_factory.mktemp("last"), oldest_member())
    with MirrorRecipe(packages.build(tmp_path_factory.mktemp("former"), FIRST_WITH_MIRRORS)) as rack:
        rack.found()
        story = Story(rack)
        shutil.copy(package, rack.lab.directory / "good.deb")
        shutil.copy(last, rack.lab.directory / "last.deb")
        for node in rack.nodes:
            node.sh("cd /run/corolistener-mirror; printf 0123456789abcdef | tee mirror-web.permit mirror-gone.permit")
        for name in ("last", "good"):
            for node in rack.nodes:
                install(node, name)
                await_new_keepers(rack)
        story.end()
        yield rack


def test_the_running_mirrors_have_the_new_options_and_no_stale_permit(upgraded):
    upgraded.repair()
    for node in upgraded.nodes:
        assert node.sh("drbdsetup show").count("call-local-io-error") == len(upgraded.scribes)
        assert not node.sh(PERMITS)
        upgraded.wait_for(lambda node=node: node.sh("drbdsetup show").count("6433") == len(upgraded.scribes), "large logs")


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
