"""Aimed runs (tests/searches/aimed.py): fixed seeds of each generator. `scripts/sim --aim` searches fresh ones."""

import pytest
from gate import first_in_gate
from searches import aimed

from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import play_plan

from .runs import passes_aimed, usual

ALWAYS = usual(14)[10:]
"""The gate plays the first seed, whose runs have no outage of many minutes."""
SEEDS = first_in_gate(ALWAYS)
FAILED_ONCE = {
    "a VM becomes managed on a node whose watchdog rests": ("adoption", 2000119),
    "a broken node feeds its watchdog again": ("hold", 1870196891),
    "a guest is suspended during its shutdown": ("revert", 2000117),
    "the storage returns unnoticed": ("belongings", 2000211),
    "two lost nodes are proven apart": ("hold", 2001177),
    "a half waits for the later of two proofs": ("hold", 2001121),
    "a new master's quorum hangs": ("hold", 2000172),
    "a member with a hung corosync misses an outage": ("hold", 2001205),
    "a slow ring costs a survivor its lease": ("hold", 2001078),
    "a master dies before it can cancel its agent": ("hold", 2001134),
    "a master wakes up with old news": ("hold", 2001289),
    "a half counts the device's vote of the former ring": ("isolation", 5000000014),
    "the other side has only the second storage": ("storage", 21988014),
    "the leases of a half end one after another": ("site", 21988025),
}


@pytest.mark.parametrize("aim", aimed.AIMS)
@pytest.mark.parametrize("seed", SEEDS)
def test_always(aim: str, seed: int) -> None:
    passes_aimed(aim, seed, copies=seed != ALWAYS[0])


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate([5000000044, 5000000017, 1058, 1177, 1193, 8123456132]))
def test_failed_once_with_mirrors(seed: int) -> None:
    passes_aimed("mirror", seed, copies=False)


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate([157, 53, 96, 5000000124]))
def test_failed_once_with_virsh(seed: int) -> None:
    passes_aimed("virsh", seed)


@pytest.mark.long
def test_a_repeated_report_is_news_if_it_shows_that_an_arrival_has_run():
    passes_aimed("migration", 5000000012, copies=True)


@pytest.mark.long
@pytest.mark.parametrize("name", first_in_gate(FAILED_ONCE))
def test_failed_once(name: str) -> None:
    passes_aimed(*FAILED_ONCE[name], copies=True)


@pytest.mark.long
@pytest.mark.parametrize("aim", first_in_gate(aimed.AIMS))
def test_a_plan_reads_as_a_story_that_goes_the_same_way(aim: str) -> None:
    plan, teller = aimed.draw(aim, ALWAYS[0]), script.Teller()
    for block in script.parse(plan.format_as_story(aim)).blocks:
        teller.play(block.commands, block.line)
    assert teller.w.told == play_plan(plan).world.told
