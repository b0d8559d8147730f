"""Something on the host of `web` holds its mirror open. A migration would leave two primaries, so it is refused."""

import contextlib

import pytest

from lab import manual
from lab.rack.mirror_recipe import MirrorRecipe
from lab.rack.mirror_story import LIMIT_S, Story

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
    with MirrorRecipe(package) as rack:
        rack.found()
        yield rack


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
def test_the_guest_stays_until_the_holder_has_ended(founded, kind):
    story = Story(founded)
    host = story.host
    ours = f"corolistener vm migrate web --to {story.peer.name}"
    (users,) = (each for each in manual.commands("vms", "Live migration") if each.startswith("virsh"))
    with held(story, kind) as why:
        for command in (ours, users.replace("192.0.2.1", story.peer.address()), "corolistener drain"):
            assert why in failure_of(host, command)
            founded.wait_for(founded.is_whole, "each mirror has one primary", LIMIT_S)
            story.await_writes("web")
        host.sh(f"corolistener maintenance {host.name} off")
        assert founded.holder() is host
    host.sh(ours)
    assert founded.holder() is story.peer
    story.end()
