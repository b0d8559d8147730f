"""The faults of troubleshooting.md on the README's pair, each with the remedy that the page gives.

tests/lab/install/test_manual.py plays exit status 78, and a cluster without fencing.
"""

import contextlib
from collections.abc import Iterator

import pytest

from lab import manual
from lab.disk import Manner
from lab.machine import SHARED
from lab.pages.pair import await_protected, pair
from lab.sites import LIMIT_S, processes
from lab.typist import Typist
from lab.vm_stories import Vms

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]
SILENT_SERVER = f"""
exec 3<>/dev/fuse
mount -i -c -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other nas {SHARED}
exec sleep infinity
"""
"""Covers the share with a mount that never answers. Files that are open still work."""
OMITTED = {
    "A host is dead": ["consequences:", "- web on n2 is down [vms-down]"],
    "The switch is away": ["bring the network back: look at the switch, ...", "- this node has no quorum [no-quorum]"],
    "The NAS is away": [
        "repair the server, and the VMs continue",
        "- /srv/vms on n1 has FAILED [storage-failed]",
        "- n1 cannot use the heartbeat disk [heartbeat-disk-lost]",
    ],
    "The daemon is dead, hangs or cannot start": ["VMs: 1 held"],
    "The majority is lost": ["bring the network back, or start the other nodes", "- web on n2 is down [vms-down]"],
}
"""For each section, the lines of its first `status` that the page leaves out."""


def steps(heading: str) -> list[manual.Step]:
    first, *others = manual.steps("troubleshooting", heading)
    return [first._replace(shown=first.shown + OMITTED.get(heading, [])), *others]


@contextlib.contextmanager
def without_the_nas(made: Vms) -> Iterator[None]:
    nodes = made.cluster.nodes
    for node in nodes:
        node.start("nas", ["sh", "-ec", SILENT_SERVER])
    made.cluster.disk.set(Manner.HANGS, *nodes)
    yield
    for node in nodes:
        node.run(["umount", "-i", "-c", "--lazy", SHARED])
        node.stop("nas")
    made.cluster.disk.set(Manner.WORKS, *nodes)


def web_on_n2(made: Vms, typist: Typist) -> None:
    await_protected(made)
    if made.witness.running_on("web") != ["n2"]:
        typist.type("corolistener vm migrate web --to n2")
        await_protected(made)


def lose_the_switch_and_then_the_nas(made: Vms, typist: Typist) -> None:
    before = processes(*made.on)
    look, listing = steps("The switch is away")
    with without_the_nas(made):
        for node in made.on:
            node.cut()
        typist.repeat(look)
        made.cluster.heal()
    typist.repeat(listing)
    await_protected(made)
    with without_the_nas(made):
        typist.repeat(*steps("The NAS is away"))
    await_protected(made)
    assert processes(*made.on) == before, "web has kept its memory"


def lose_a_daemon(made: Vms, typist: Typist) -> None:
    n1, n2 = made.cluster.nodes
    healthy, broken, fence = steps("The daemon is dead, hangs or cannot start")
    n2.pause_daemon()
    typist.repeat(healthy)
    typist.repeat(broken, code=1)
    assert made.witness.running_on("web") == ["n2"]
    assert "change none of its VMs now" in typist.type(fence)
    made.runs_on("web", n1)
    n2.power_off()
    made.power.switch_on(n2)
    await_protected(made)
    typist.repeat(*steps("A host was reset"))


def lose_an_image(made: Vms, typist: Typist) -> None:
    show, start, refusals, _ = steps("A VM does not start")
    typist.type("corolistener vm stop web --force")
    typist.type("mv /srv/vms/web.qcow2 /srv/vms/renamed")
    typist.type(start.command, code=1)
    typist.repeat(show)
    typist.type("mv /srv/vms/renamed /srv/vms/web.qcow2")
    typist.type(start)
    typist.type(refusals)


def lose_a_host_and_then_the_survivor(made: Vms, typist: Typist) -> None:
    n1, n2 = made.cluster.nodes
    n2.power_off()
    for step in steps("A host is dead"):
        typist.repeat(step)
    made.runs_on("web", n1)
    look, recover, listing = steps("The majority is lost")
    n1.power_off()
    made.power.switch_on(n2)
    typist.repeat(look, limit_s=LIMIT_S)
    assert "its VMs will run twice and destroy their disks" in typist.type(recover)
    typist.repeat(listing)
    made.power.switch_on(n1)
    await_protected(made)


def test_each_fault_looks_as_shown_and_its_remedy_works() -> None:
    with pair(watchdog_ms=None) as made, Typist(made.cluster.nodes, {"web.qcow2": "web.img"}) as typist:
        typist.play("troubleshooting", "First look")
        on_n1, _ = typist.play("troubleshooting", "You fear a split brain")
        assert not on_n1.strip()
        typist.play("troubleshooting", "Report a bug")
        assert "the ledger is open" in typist.type(*steps("The ledger does not open"), code=1)
        lose_the_switch_and_then_the_nas(made, typist)
        lose_a_daemon(made, typist)
        lose_an_image(made, typist)
        web_on_n2(made, typist)
        lose_a_host_and_then_the_survivor(made, typist)
