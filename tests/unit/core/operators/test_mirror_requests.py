"""Each refusal of a request about mirrors, in a simulated cluster. A dry run must give the master's answer."""

from dataclasses import replace

import pytest

from corolistener.core.model.mirrors import MIRRORS_MOST, row_of
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.sim.runs.script import Teller

WEB = ("mirror n1 create web with=n2", "advance 4s")
VM = (*WEB, "vm create a on n1 mirrors=web", "advance 3s")


class Cluster:
    def __init__(self, *commands: str, nodes: str = "2 device=1", mirrors: str = "mirrors") -> None:
        self.teller = Teller()
        self.play(f"nodes {nodes}", f"vms {mirrors} watchdog=60s", "boot", "settle", *commands)

    def play(self, *commands: str) -> None:
        self.teller.play(list(commands))

    def request(self, verb: str, **fields: object) -> MirrorRequest:
        row = row_of(self.teller.vm_world.newest(), "web")
        return replace(MirrorRequest(MirrorVerb(verb), "web", row.id if row else "f" * 16, 1 << 30, node=1), **fields)

    def refusal(self, verb: str, **fields: object) -> str:
        world = self.teller.w
        request = self.request(verb, **fields)
        foretold = world.daemons[1].pump.core.mirror_refusal(request)
        heard = len(world.told)
        self.teller.vm_world.request(1, request)
        world.pass_time(100)
        (answer,) = (what for _, _, what in world.told[heard:] if isinstance(what, Answer))
        assert dict(answer.fields).get("why", "") == foretold
        return foretold

    def offer(self, node: int = 2, **fields: object) -> None:
        daemon = self.teller.w.daemons[node]
        seen = self.teller.vm_world.mirrors.shown[daemon]
        daemon.take(replace(seen, host=replace(seen.host, **fields)))
        self.play("advance 100ms")


def test_a_new_mirror_needs_two_able_hosts():
    alone = Cluster(mirrors="mirrors=n1")
    assert "needs a second member" in alone.refusal("create")
    assert "n2 has reported no [vms] mirror_group" in alone.refusal("create", peer=2)
    three = Cluster(nodes="3", mirrors="mirrors=n1,n2,n3")
    assert "choose one with --with" in three.refusal("create")
    assert "two different hosts" in three.refusal("create", peer=1)
    three.offer(free=5 << 20)
    assert "vg0 on n2 has room for 5 MiB, and 1024 MiB are needed" in three.refusal("create", peer=2)
    three.offer(why="the module is missing")
    assert three.refusal("create", peer=2) == "on n2, the module is missing"
    three.offer(sector=4096)
    assert "sectors of 512 bytes on n1, and 4096 on n2" in three.refusal("create", peer=2)
    three.offer(taken=tuple(range(MIRRORS_MOST)))
    assert "can have 200 mirrors" in three.refusal("create", peer=2)


def test_an_unfinished_mirror():
    cluster = Cluster("mirror n1 create web from=/a", "advance 200ms")
    assert "is still being made" in cluster.refusal("filled")
    assert "nothing would be left" in cluster.refusal("discard")
    cluster.play("advance 4s")
    assert "a command on n1 has taken web over" in cluster.refusal("filled", node=2)
    assert "exists with another" in cluster.refusal("create")
    assert "is unfinished" in cluster.refusal("grow", size=2 << 30)
    cluster.play("daemon-stop n2", "advance 3s")
    assert cluster.refusal("remove") == ""
    assert cluster.refusal("remove") == ""
    assert cluster.refusal("create").startswith("web is being removed, which waits for n2")


def test_a_mirror_with_a_vm():
    cluster = Cluster(*VM)
    for other in ({"size": 2 << 30}, {"source": "/a"}, {"node": 3}, {"peer": 3}):
        assert "exists with another" in cluster.refusal("create", **other)
    assert "a disk of the VM a; nothing was written" in cluster.refusal("create")
    assert "there is no mirror db" in cluster.refusal("repair", name="db")
    assert "there is no mirror web" in cluster.refusal("remove", id="e" * 16)
    assert "the VM a names it" in cluster.refusal("remove")
    assert "cannot shrink" in cluster.refusal("grow", size=4 << 20)
    assert "vgextend" in cluster.refusal("grow", size=2 << 40)
    assert "has no copy of web" in cluster.refusal("discard", node=3)
    assert "that on n2 is current" in cluster.refusal("discard", node=2)
    cluster.play("fault mirror-cut n2", "advance 10s")
    cluster.offer(free=0)
    assert "vg0 on n2 has room for 0 MiB" in cluster.refusal("grow", size=2 << 30)
    assert "a VM on n1 uses web" in cluster.refusal("discard")
    core = cluster.teller.w.daemons[1].pump.core
    assert core.mirror_refusal(cluster.request("discard", node=2)) == ""
    assert core.state.out.actions == [], "a dry run logs no override"
    cluster.play("panic n1 smoke", "advance 1s")
    assert "corolistener recover" in cluster.refusal("repair")


def test_a_host_that_is_lost_without_a_proof():
    cluster = Cluster("mirror n2 create web", "advance 4s", "kill n2", "advance 15s", nodes="3", mirrors="mirrors=n1,n2")
    assert "may be in use on n2" in cluster.refusal("create")
    assert "n2 is no member, and a VM there may name it" in cluster.refusal("remove")
    assert "n2 may still write" in cluster.refusal("discard", node=2)
    assert "first run `corolistener mirror create web 1024M` on n1" in cluster.refusal("grow", size=2 << 30)
    cluster.play("fence --confirm n2 at n1", "advance 1s")
    assert cluster.refusal("create", degraded=True) == ""
    assert row_of(cluster.teller.vm_world.newest(), "web").side_of(2).serial == 1, "a finished mirror loses no copy"
    cluster.play("kill n3", "advance 8s")
    assert "no quorum" in cluster.refusal("repair")


def test_a_discard_is_not_taken_back_while_its_source_works():
    cluster = Cluster("mirror n2 create web", "advance 4s", "fault mirror-cut n2", "advance 10s", nodes="3")
    cluster.teller.w.machines[1].hung |= {"mirror-down", "mirror-make"}
    assert cluster.refusal("discard", node=1) == ""
    cluster.play("advance 1s")
    assert "n1 has no usable copy" in cluster.refusal("discard", node=2)


def test_a_recovery_keeps_the_other_copy_after_a_boot_of_the_named_host():
    """The host may have returned the row before its boot, and the lost nodes may have gone on."""
    cluster = Cluster(*VM, "kill n2", "advance 10s", "kill n1 n3", "power n1", "advance 15s", nodes="3")
    cluster.play("recover n1 without n2 n3", "advance 10s")
    assert row_of(cluster.teller.vm_world.newest(), "web").kept == 2


def test_a_removal_does_not_wait_for_zeros():
    cluster = Cluster()
    cluster.teller.w.machines[2].hung |= {"mirror-make"}
    cluster.play(*WEB, "mirror n1 remove web", "advance 3s")
    assert row_of(cluster.teller.vm_world.newest(), "web") is None


def test_two_hosts_with_one_volume_group_get_no_new_mirror():
    pair = Cluster(*WEB)
    pair.offer(1, fingerprint="a")
    pair.offer(2, fingerprint="a")
    assert "n1 and n2 see the same volume group vg0" in pair.refusal("create", name="db", id="e" * 16)
    assert pair.refusal("create") == "", "an existing mirror goes on"
    pair.offer(2, fingerprint="b")
    assert pair.refusal("create", name="db", id="e" * 16) == ""


def test_a_degraded_mirror_chooses_the_host_that_is_down():
    three = Cluster(*WEB, nodes="3")
    assert "n3 has reported no [vms] mirror_group" in three.refusal("create", name="db", peer=3, degraded=True)
    assert "is no member" in three.refusal("create", name="db", peer=9, degraded=True)
    three.offer(why="there is no volume group vg0")
    assert "on n2, there is no volume group" in three.refusal("create", name="db", id="d" * 16)
    assert three.refusal("create", name="db", id="d" * 16, degraded=True) == ""
    three.play("kill n2", "advance 10s")
    assert three.refusal("create", name="log", id="e" * 16, degraded=True) == ""
    three.play("advance 5s")
    rows = [row_of(three.teller.vm_world.newest(), name) for name in ("db", "log")]
    assert [(row.route, row.sole, row.stage.value, row.accepted) for row in rows] == [
        ("172.31.224.1 172.31.224.2", 1, "ready", False)
    ] * 2


def test_degraded_finishes_a_creation_whose_row_already_names_this_host():
    cluster = Cluster("mirror n1 create web with=n2", nodes="3")
    world = cluster.teller.vm_world
    for _ in range(5000):
        web = world.mirrors.find_by_name("web")
        if web is not None and web.devices[1].connected:
            break
        cluster.teller.w.pass_time(1)
    cluster.play("fault mirror-disk-fails n2", "advance 10s", "kill n2", "advance 10s")
    row = row_of(world.newest(), "web")
    assert (row.stage.value, row.sole, row.accepted) == ("creating", 1, False)
    assert cluster.refusal("create", degraded=True) == ""
    cluster.play("advance 5s")
    assert row_of(world.newest(), "web").stage.value == "ready"


def test_a_growth_does_not_wait_for_the_reading_of_a_source():
    cluster = Cluster(*VM, "fault mirror-disk-fails n2", "advance 5s", "fault-ends mirror-disk-fails n2", nodes="3")
    cluster.teller.w.machines[1].hung.add("mirror-read")
    cluster.play("mirror n1 repair web", "advance 3s", "mirror n1 grow web size=2G", "advance 5s")
    devices = cluster.teller.vm_world.mirrors.find_by_name("web").devices
    assert devices[1].volume.device_size == 2 << 30
    assert devices[2].volume.serial == 1


@pytest.mark.long
def test_a_lost_growth_goes_with_the_discarded_copy():
    cluster = Cluster(*VM, "kill n2", "advance 100s", "mirror n1 grow web size=2G", "advance 5s", "kill n1", "power n2")
    cluster.play("advance 70s", "recover n2 without n1", "advance 20s", "power n1", "advance 15s")
    world = cluster.teller.vm_world
    devices = world.mirrors.find_by_name("web").devices
    assert devices[1].volume.device_size == 2 << 30
    assert cluster.refusal("discard", node=1) == ""
    cluster.play("advance 15s")
    assert devices[1].good
    assert devices[1].volume.size == row_of(world.newest(), "web").size == 1 << 30
