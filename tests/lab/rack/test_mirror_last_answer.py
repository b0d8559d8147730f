"""A migration of `web` on its mirror loses its last answer, after the guest has run on the target (safety rule 54)."""

import contextlib
import shlex
from pathlib import Path

import pytest

from lab import manual
from lab.rack.computer import RING
from lab.rack.mirror_recipe import MirrorRecipe
from lab.rack.mirror_story import LIMIT_S, Story
from lab.rack.scribe import WROTE
from lab.vms import last_answer
from lab.vms.test_last_answer import AWAIT_RUN, URI

RING_AND_VOTE = ("ipproto udp dport 5405 blackhole", "ipproto tcp dport 5403 blackhole")


@pytest.fixture(scope="module")
def founded(package):
    with MirrorRecipe(package) as rack:
        rack.found()
        rack.run(rack.nodes[0], f"""corolistener settings set 'vms.migrate_uri="{URI}"'""")
        rack.run(rack.nodes[0], "corolistener settings restart")
        yield rack


@pytest.fixture
def story(founded):
    """`vm migrate` needs the relay here, so virsh parts the two VMs."""
    host = founded.repair()
    peer = founded.other(host)
    if founded.hosts()["db"] is host:
        (command,) = (each for each in manual.commands("vms", "Live migration") if each.startswith("virsh"))
        founded.run(host, command.replace("192.0.2.1", peer.address()).replace("web", "db"))
        founded.wait_for(lambda: founded.hosts().get("db") is peer, "the cluster has followed", LIMIT_S)
    return Story(founded)


@contextlib.contextmanager
def arrived(story, by, before="true", instead="true"):
    """Migrate `web`, and wait until it writes on the target. `before` and `instead` are the relay's commands."""
    peer = story.peer
    scribe = story.rack.scribes["web"]
    source = scribe.reports(WROTE)[-1].sender
    assert "(enforce)" in story.host.sh("cat /proc/$(cat /run/libvirt/qemu/web.pid)/attr/current")
    peer.write("/run/relay.py", Path(last_answer.__file__).read_text())
    peer.sh(f"systemd-run --collect --unit relay python3 /run/relay.py {shlex.join([before, instead])}")
    commands = {
        "cluster": f"corolistener vm migrate web --to {peer.name}",
        "virsh": f"virsh migrate --live --tls web {URI.format(address=peer.address())} tcp://{peer.address()}",
    }
    try:
        story.rack.wait_for(lambda: peer.succeeds(f"ss -ltn | grep :{last_answer.PORT}"), "the relay listens", LIMIT_S)
        story.host.sh(f"systemd-run {commands[by]}")
        story.rack.wait_for(lambda: scribe.reports(WROTE)[-1].sender != source, "web writes on the target", LIMIT_S, 0.2)
        yield
    finally:
        peer.heal()
        peer.sh(f"set +e; systemctl stop relay; {rules('del')}", check=False)


def rules(verb):
    return "; ".join(f"ip rule {verb} {each}" for each in RING_AND_VOTE)


@pytest.mark.parametrize("by", ["cluster", "virsh"])
def test_the_cable_of_the_target_fails(story, by):
    """The mirror's link stays. Only the relay knows the moment, so it silences the target until the cable is cut."""
    with arrived(story, by, before=rules("add"), instead=AWAIT_RUN):
        story.peer.cut(RING)
        story.await_boot("web")
        story.await_boot("db")
        story.await_writes()
    story.end(["web", "db"])


@pytest.mark.parametrize("by", ["cluster", "virsh"])
def test_the_connection_is_reset(story, by):
    """The target of the cluster's migration would not resume the VM if it heard of the failure first."""
    with arrived(story, by, instead=AWAIT_RUN if by == "cluster" else "true"):
        story.rack.wait_for(lambda: story.rack.holder() is story.peer, "the move ends", LIMIT_S)
    story.end()
