"""A migration of `web` on its mirror loses its last answer (safety rule 54)."""

import pytest

from lab import manual
from lab.rack.mirror_recipe import MirrorRecipe
from lab.rack.mirror_story import Story
from lab.rack.relay import relaying, route_migrations_through_relay
from lab.rack.scribe import WROTE


@pytest.fixture(scope="module")
def founded(package):
    with MirrorRecipe(package) as rack:
        rack.found()
        yield rack


def test_a_users_migration_is_refused_before_the_guest_is_touched(founded):
    story = Story(founded)
    (command,) = (each for each in manual.commands("vms", "Live migration") if each.startswith("virsh"))
    said = story.host.sh(f"! {command.replace('192.0.2.1', story.peer.address())} 2>&1")
    assert "`corolistener vm migrate --to NODE web`, or Migrate on Cockpit's page" in said
    assert "initiating migration" not in story.host.sh("cat /var/log/libvirt/qemu/web.log")
    story.end()


@pytest.mark.parametrize("then", ["the connection is reset", "the target loses its power"])
def test_the_guest_goes_on_at_the_source(founded, then):
    route_migrations_through_relay(founded)
    founded.repair()
    story = Story(founded)
    scribe = founded.scribes["web"]
    source = scribe.reports(WROTE)[-1].sender
    booted = [name for name, host in founded.hosts().items() if host is story.peer and "power" in then]
    with relaying(founded, story.peer, hold_s=600 if "power" in then else 3) as await_last_answer:
        story.host.sh(f"corolistener vm migrate web --to {story.peer.name} --no-wait")
        await_last_answer()
        if "power" in then:
            story.peer.power_off()
        story.await_writes("web")
    assert scribe.reports(WROTE)[-1].sender == source
    story.end(booted, [story.peer] if "power" in then else [])
