"""Plays docs/guide/vms.md on the README's pair."""

import re

import pytest

from lab import manual
from lab.node import Node
from lab.pages.guests import any_size, await_vm, install_web, playing_on_pair
from lab.typist import Typist
from lab.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]

HOOK = "/etc/libvirt/hooks/qemu.d/corolistener"


def await_boot(node: Node) -> None:
    """Wait until web writes. Before that, it would miss the power button."""
    wait_for(lambda: re.search("wr_req [1-9]", node.hypervisor.virsh("domblkstat", "web")), "web has booted", every=1)


def template(node: Node) -> str:
    return re.sub("(?s)<metadata>.*</metadata>", "", node.hypervisor.virsh("dumpxml", "--inactive", "web"))


def move(typist: Typist, n2: Node) -> None:
    migrate, by_virsh, listing, relocate = manual.steps("vms", "Live migration")
    typist.type(migrate)
    plain = by_virsh.command.replace("--tls", "--unsafe").replace("+tls", "+tcp")  # the lab has no certificates, and no NFS
    typist.type(by_virsh._replace(command=plain))
    typist.repeat(listing)
    typist.type(migrate)
    await_boot(n2)
    typist.type(relocate)


def change_and_exclude(typist: Typist) -> None:
    edit, listing = manual.steps("vms", "Change a VM")
    typist.type(edit)
    typist.repeat(listing)
    exclude, listing, include = manual.steps("vms", "Exclude a VM")
    typist.type(exclude)
    typist.repeat(listing)
    assert "web runs on n1, and is not protected" in typist.type(include._replace(host="n2", shown=[]), code=1)
    typist.type(include)


def define_without_uuid(typist: Typist, n1: Node, n2: Node) -> None:
    where, define, listing, undefine = manual.steps("vms", "Ansible and other templates")
    plan = manual.Step("n1", "corolistener plan --lose n1", [])
    typist.type(where)
    wait_for(lambda: not n2.hypervisor.states(), "the former node has undefined web", every=1)
    n2.path("/tmp/web-without-uuid.xml").write_text(re.sub("<uuid>.*</uuid>", "", template(n1)))
    typist.type(define)
    shown_uuid = listing.shown[-1].split()[-1]
    typist.words[shown_uuid] = n2.hypervisor.virsh("domuuid", "web").strip()
    typist.repeat(listing)
    assert "undefine or rename the VM that you tried to start" in typist.type("virsh start web", on=n2, code=1)
    assert "0 of 1 VM" in typist.repeat(plan, code=1)
    typist.type(undefine)
    typist.repeat(plan)


def start_twice(typist: Typist, n1: Node, n2: Node) -> None:
    """The second instance gets another image, because QEMU's lock would stop it."""
    show, destroy, listing = manual.steps("vms", "A VM in conflict")
    n2.hypervisor.define("web", template(n1).replace("web.qcow2", "web.img").replace("'qcow2'", "'raw'"))
    assert "web belongs on n1" in typist.type("virsh start web", on=n2, code=1)
    n2.path(HOOK).unlink()
    n2.hypervisor.virsh("start", "web")
    typist.repeat(show)
    assert n2.hypervisor.states()["web"] == "paused"
    assert "web is in conflict" in typist.type("corolistener vm migrate web", code=1)
    typist.type(destroy)
    typist.repeat(listing)
    n2.cli("hooks", "install")
    n2.hypervisor.ask("undefine", "web")


def rename_and_delete(typist: Typist, n1: Node) -> None:
    stop, rename, listing, start = manual.steps("vms", "Rename a VM")
    typist.type("corolistener vm set web --apart front")
    typist.type(stop)
    typist.type(rename)
    typist.repeat(listing)
    typist.type(start)
    await_vm(n1, "www", apart=["front"])
    stop, undefine, listing = manual.steps("vms", "Delete a VM")
    typist.type(stop)
    typist.type(undefine)
    wait_for(lambda: typist.type(listing).splitlines() == listing.shown, "no VM is listed", every=1)


def test_the_life_of_a_vm() -> None:
    with playing_on_pair() as (made, typist):
        n1, n2 = made.on
        install_web(made, typist)
        _, listing, plan = manual.steps("vms", "Protect a VM")
        typist.repeat(listing)
        typist.repeat(any_size(plan))
        await_boot(n1)
        typist.play("vms", "Stop and start a VM")
        typist.type("corolistener vm start web")
        await_boot(n1)
        move(typist, n2)
        change_and_exclude(typist)
        made.cared_for("web")
        define_without_uuid(typist, n1, n2)
        start_twice(typist, n1, n2)
        rename_and_delete(typist, n1)
