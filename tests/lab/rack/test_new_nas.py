"""Plays the parts of docs/guide/storage.md that need real NFS on the README's cluster, above all the move to a new NAS."""

import re

from lab import manual
from lab.manual import Step
from lab.rack.computer import LIMIT_S, RING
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


def test_the_move_loses_no_write_and_resets_no_host() -> None:
    with Recipe() as rack:
        new = SecondNas(rack.lab)
        rack.found()
        new.start()
        rack.await_short_watchdogs()
        example = re.search(r"heartbeat-\w{8}", manual.section("storage", "Move to a new NAS"))[0]
        words = {
            "192.0.2.10": rack.storage.server.address(),
            "192.0.2.11": new.server.address(),
            example: rack.nodes[0].sh(f"ls {SHARE}/.corolistener"),
        }
        with Typist(rack.nodes, words) as typist:
            *_, check = manual.steps("storage", "NFS")
            plan, *_ = manual.steps("storage", "The time of a failover")
            play(typist, [check, plan])
            move(rack, typist, new)


def test_the_nas_gets_a_new_address() -> None:
    with Recipe() as rack:
        rack.found()
        rack.await_short_watchdogs()
        nas = rack.storage.server
        new = f"{RING.prefix}.{nas.number + 1}"
        starts = rack.witness.counts.starts
        boots = [node.boots() for node in rack.nodes]
        stop, edit, start = manual.commands("storage", "Give the NAS a new address")
        with Typist(rack.nodes, {"192.0.2.10": nas.address(), "192.0.2.11": new}) as typist:
            for node in reversed(rack.nodes):
                typist.type(stop, on=node)
                typist.type(edit, on=node)
            nas.sh(f"ip address del {nas.address()}/24 dev vmbr0; ip address add {new}/24 dev vmbr0")
            for node in rack.nodes:
                typist.type(start, on=node)
        rack.wait_for(lambda: rack.witness.counts.starts == starts + 1, "the guest boots")
        rack.await_short_watchdogs()
        assert [node.boots() for node in rack.nodes] == boots

        rack.holder().power_off()
        rack.wait_for(lambda: rack.witness.counts.starts == starts + 2, "the guest fails over")
        rack.witness.assert_no_step_back()
