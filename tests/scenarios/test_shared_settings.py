"""Changes of the shared settings among random faults: all nodes end with one version, and no answer is false."""

from dataclasses import replace
from random import Random

import pytest
from gate import first_in_gate

from corolistener.core.ledger import settings_row
from corolistener.core.model.config import ConfigId
from corolistener.core.protocol.actions import Answer
from corolistener.sim.runs.script import Teller

FAULTS = ("kill {}", "power {}", "daemon-kill {}", "daemon-start {}", "cut {}", "heal", "heal", "shared-fault {} rejects")
CERTAIN = ("refused", "conflict", "no-master")


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate(range(6)))
def test_a_change_applies_to_all_nodes_or_to_none(seed):
    dice, teller = Random(seed), Teller()
    teller.play([f"nodes {dice.choice((3, 4, 5))} seed={seed}", "boot", "settle"])
    world, asked = teller.w, {}
    names = [f"n{node}" for node in world.machines]
    for _ in range(12):
        for _ in range(dice.choice((1, 1, 2))):
            teller.play([f"share {dice.choice(names)} lease_ms={dice.randint(5130, 9000)} grace_ms={dice.randint(1500, 3000)}"])
            asked[world.requests] = list(world.shared.values)[-1]
        name = dice.choice(names)
        teller.play(
            [f"advance {dice.randint(0, 700)}ms", dice.choice(FAULTS).format(name), f"advance {dice.randint(0, 6000)}ms"]
        )
        teller.play(
            [f"shared-fault {name} none", *(["heal", "boot", f"daemon-start {name}", "advance 3s"] * dice.randint(0, 1))]
        )
    teller.play(["heal-everything", "settle-for-good", "advance 35s"])
    used = world.shared.installed
    assert {each.installed for each in world.shared.files.values()} == {used[max(used)] if used else ConfigId()}
    answers = {what.request: what.code for _, _, what in world.told if isinstance(what, Answer) and what.done}
    assert "ok" in answers.values()
    assert {asked[number] for number, code in answers.items() if code == "ok"} <= set(used.values())
    assert not {asked[number] for number, code in answers.items() if code in CERTAIN} & set(used.values())


def test_settings_are_in_doubt_until_a_newer_ledger_has_arrived():
    """A long ledger can arrive after a returning node has become master (safety rule 36)."""
    teller = Teller()
    teller.play(["nodes 3", "boot", "settle", "share n1", "settle"])
    s = teller.w.daemons[1].pump.core.state
    s.replica.close()
    assert not settings_row.are_settings_outdated(s)
    s.group.peers[2] = replace(s.group.peers[2], ledger=replace(s.replica.version, seq=s.replica.version.seq + 4))
    assert settings_row.are_settings_outdated(s)


@pytest.mark.parametrize("later_ms", range(2, 6))
def test_a_setting_that_changes_during_a_state_exchange_is_announced(later_ms):
    teller = Teller()
    teller.play(["nodes 3", "boot", "settle"])
    world = teller.w
    changed = (("[vms] hold_off_s", "101"),)
    world.reconfigure_daemon(1, relied_on=changed)
    world.reconfigure_daemon(2, relied_on=changed)
    world.pass_time(later_ms)
    world.reconfigure_daemon(3, relied_on=changed)
    world.pass_time(5000)
    assert [peer.relied_on for peer in world.daemons[1].pump.core.state.group.peers.values()] == [changed] * 3
