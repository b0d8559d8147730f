"""A mirrored pair with qnetd goes from the previous release to this package, and meets faults. Its guests write all the time.

The tests share one rack. Keep their order: the second changes the route of migrations for good, and the third removes qnetd.
"""

import shlex
import time

import pytest
from released.trees import oldest_member
from unit.effects.vm.drivers.test_latch_0_8 import ADD_LATCH

from lab import manual
from lab.install.test_install import invitation
from lab.rack.mirror_recipe import MirrorRecipe
from lab.rack.mirror_story import LIMIT_S, Story
from lab.rack.relay import relaying, route_migrations_through_relay
from lab.rack.scribe import BOOTED, WROTE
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


def add_disk_with_checkpoint(story):
    """Hot-plug a qcow2 on a mirror into `web`, and change one cluster after a checkpoint."""
    story.host.sh("""
        corolistener mirror create more 8M
        qemu-img create -f qcow2 /dev/mirror/more 4M
        virsh attach-disk web /dev/mirror/more vdb --subdriver qcow2 --cache none --persistent
        virsh checkpoint-create-as web monday --diskspec vdb,checkpoint=bitmap
        virsh qemu-monitor-command web --hmp 'qemu-io -d virtio-disk1/virtio-backend "write -P 7 2M 64k"'
    """)
    story.rack.wait_for(lambda: all(each["vms"] for each in story.rack.ask("status")["mirrors"]), "web names the mirror")
    assert_checkpoint_is_whole(story.host)


def assert_checkpoint_is_whole(node):
    assert f"size='{64 << 10}'" in node.sh("virsh checkpoint-dumpxml web monday --size --no-domain")


def test_a_migration_succeeds_and_the_way_back_loses_its_last_answer(upgraded):
    """With 0.6.0, the target wrote, and the source then resumed its old memory (safety rule 54)."""
    story = Story(upgraded)
    scribe = upgraded.scribes["web"]
    (users,) = (each for each in manual.commands("vms", "Live migration") if each.startswith("virsh"))
    assert "corolistener vm migrate" in story.host.sh(f"! {users.replace('192.0.2.1', story.peer.address())}")

    add_disk_with_checkpoint(story)
    assert "/dev/mirror/more" not in story.peer.sh("corolistener check")
    story.host.sh(f"corolistener vm migrate web --to {story.peer.name}")
    assert upgraded.repair() is story.peer
    assert not story.host.succeeds("test -L /dev/mirror/web")
    assert_checkpoint_is_whole(story.peer)

    route_migrations_through_relay(upgraded)
    upgraded.repair()
    since = time.time()
    with relaying(upgraded, story.host, hold_s=3) as await_last_answer:
        assert not story.peer.succeeds(f"corolistener vm migrate web --to {story.host.name}", LIMIT_S)
        await_last_answer()
    story.end()
    assert upgraded.holder() is story.peer
    assert len({each.sender for each in scribe.reports(WROTE, since)}) == 1
    assert_checkpoint_is_whole(story.peer)
    story.peer.sh("qemu-io -r -U -f qcow2 /dev/mirror/more -c 'read -P 7 2M 64k'")
    story.peer.sh("qemu-img check -U -f qcow2 /dev/mirror/more || [ $? = 3 ]")  # 3: only leaks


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
