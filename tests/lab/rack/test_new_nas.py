"""Plays the parts of docs/guide/storage.md that need real NFS on the README's cluster, above all the move to a new NAS."""

import re

from lab import manual
from lab.manual import Step
from lab.rack.computer import LIMIT_S, RING
from lab.rack.nfs_story import Before
from lab.rack.recipe import SHARE, Recipe
from lab.rack.storages import SecondNas
from lab.rack.witness import Witness
from lab.typist import Typist

LOOKS = ("corolistener check", "corolistener disk status", "corolistener plan", "corolistener vm list")


def play(typist: Typist, steps: list[Step]) -> None:
    for step in steps:
        if step.command.startswith(LOOKS):
            typist.repeat(step, limit_s=LIMIT_S)
        else:
            output = typist.type(step)
            assert step.shown or not output, "the page says that this command prints nothing"


def move(rack: Recipe, typist: Typist, new: SecondNas) -> None:
    """Move to the new NAS, and then fail over on it."""
    before, after = manual.section("storage", "Move to a new NAS").split("Switch the old NAS off")
    starts = rack.witness.counts.starts
    boots = [node.boots() for node in rack.nodes]
    play(typist, manual.steps_in(before))
    rack.storage.leave()
    witness = Witness(new.reader())
    try:
        assert witness.counts == rack.witness.counts, "the new NAS has the guest's last write"
        play(typist, manual.steps_in(after))
        rack.wait_for(lambda: witness.counts.starts == starts + 1, "the guest boots from the new NAS")
        rack.await_short_watchdogs()
        assert [node.boots() for node in rack.nodes] == boots

        rack.holder().power_off()
        rack.wait_for(lambda: witness.counts.starts == starts + 2, "the guest fails over")
        witness.assert_no_step_back()
    finally:
        witness.stop()


def change_address(rack: Recipe, address: str) -> None:
    before = Before(rack)
    nas = rack.storage.server
    stop, edit, start = manual.commands("storage", "Give the NAS a new address")
    with Typist(rack.nodes, {"192.0.2.10": nas.address(), "192.0.2.11": address}) as typist:
        for node in reversed(rack.nodes):
            typist.type(stop, on=node)
            typist.type(edit, on=node)
        nas.sh(f"ip address del {nas.address()}/24 dev vmbr0; ip address add {address}/24 dev vmbr0")
        for node in rack.nodes:
            typist.type(start, on=node)
    before.await_boot_of_guest()
    rack.await_short_watchdogs()
    assert before.new_starts() == 1
    assert before.reset() == []


def test_a_new_address_and_a_new_nas_lose_no_write_and_reset_no_host(recipe: Recipe) -> None:
    """It leaves the rack without its own NAS, so it must be the last test of the shared rack."""
    new = SecondNas(recipe.lab)
    for node in reversed(recipe.nodes):  # an operator's move ends the VM's return from an earlier test's drain
        recipe.move_vm_to(node)
    address = f"{RING.prefix}.{new.server.number + 1}"
    change_address(recipe, address)
    new.start()
    example = re.search(r"heartbeat-\w{8}", manual.section("storage", "Move to a new NAS"))[0]
    words = {
        "192.0.2.10": address,
        "192.0.2.11": new.server.address(),
        example: recipe.nodes[0].sh(f"ls {SHARE}/.corolistener"),
    }
    with Typist(recipe.nodes, words) as typist:
        *_, check = manual.steps("storage", "NFS")
        plan, *_ = manual.steps("storage", "The time of a failover")
        play(typist, [check, plan])
        move(recipe, typist, new)
