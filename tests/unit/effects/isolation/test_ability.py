"""The examination of a share costs this machine no lock, whatever the server makes of a question about a client."""

import asyncio
import os

import pytest

from corolistener.effects.isolation import ability
from corolistener.host.nfs.mounts import Share
from unit.host.nfs.nas import Nas

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a port below 1024")

KERNEL = "Linux NFSv4.1 n1"


@pytest.fixture
def nas(monkeypatch):
    with Nas("linux") as made:
        made.clients[KERNEL] = b"the boot"
        monkeypatch.setattr(ability, "require_isolatable_share", lambda path: Share(made.place, path, KERNEL))
        monkeypatch.setattr(ability.block, "rehearse_on_unused_port", lambda server: None)
        yield made
        assert made.clients == {KERNEL: b"the boot"}


def examined(before=None):
    return asyncio.run(ability.examine_ability(before or ability.Ability(), {"vms": "/srv/vms"}, "", ()))


def test_a_server_that_keeps_its_clients_is_tried_once_and_asked_until_it_knows_this_machine(nas):
    boot = nas.clients.pop(KERNEL)
    found = examined(examined())
    assert "has no client" in found.obstacle
    nas.clients[KERNEL] = boot
    found = examined(found)
    assert len(set(nas.named) - {KERNEL}) == 1
    assert found.shares["vms"].client == KERNEL
    nas.named.clear()
    assert (examined(found), nas.named) == (found, [])


@pytest.mark.parametrize("manner", ["freebsd", "drops and denies it", "knows no update"])
def test_another_server_never_hears_the_name_of_this_machine(nas, manner):
    nas.manner = manner
    found = examined()
    assert KERNEL not in nas.named
    assert not found.shares
    assert "cannot end the locks of a dead node safely" in found.obstacle
    nas.named.clear()
    assert (examined(found), nas.named) == (found, [])


def test_a_busy_server_is_tried_again(nas):
    nas.manner = "busy"
    found = examined()
    assert KERNEL not in nas.named
    nas.manner = "linux"
    assert examined(found).shares


def test_the_heartbeat_watches_only_the_shares_of_its_server():
    near = Share(("192.0.2.10", 2049), "/a", KERNEL)
    shares = {"a": near, "b": near._replace(path="/b"), "far": near._replace(server=("192.0.2.11", 2049))}
    assert ability.Ability(shares, (near, ability.User())).unwatched == ("far",)
    assert ability.Ability(shares).unwatched == ("a", "b", "far")


def test_mirrors_add_no_share_and_no_obstacle(nas):
    alone = examined()
    storages = {"vms": "/srv/vms", "/dev/mirror": "/dev/mirror"}
    assert asyncio.run(ability.examine_ability(alone, storages, "", (), mirrored=True)) == alone


def test_a_volume_group_called_mirror_cannot_be_isolated():
    assert asyncio.run(ability.examine_ability(ability.Ability(), {"/dev/mirror": "/dev/mirror"}, "", ())).obstacle
