"""The master's schedule of scrubs, and the orders that it drops, in a simulated pair."""

from dataclasses import replace

import pytest

from corolistener.core.mirrors import scrub_schedule
from corolistener.core.model import upkeep
from corolistener.core.model.rows import EMPTY
from corolistener.core.model.upkeep import ScrubStage, Upkeep
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.mirrors import FIRST_DAY

TWO = ("nodes 2 device=1", "vms mirrors verify-days=30", "boot", "settle", "mirror n1 create web", "mirror n2 create db")


@pytest.fixture(scope="module")
def teller():
    teller = Teller()
    teller.play([*TWO, "advance 6s"])
    return teller


@pytest.fixture
def s(teller, monkeypatch):
    state = teller.w.daemons[1].pump.core.state
    for name in ("upkeep", "hosts", "rows"):
        monkeypatch.setattr(state.mirrors, name, dict(getattr(state.mirrors, name)))
    return state


def change(s, name, **fields):
    key = s.mirrors.rows[name].id
    s.mirrors.upkeep[key] = replace(s.mirrors.upkeep[key], **fields)


def changed(s):
    """Return the next upkeep rows by their mirrors' names."""
    names = {row.id: row.name for row in s.mirrors.rows.values()}
    return {names[each.key]: upkeep._parse_row(each.text) for each in scrub_schedule.next_upkeep_changes(s).extras}


def test_the_first_scrub_comes_after_a_whole_period(s):
    assert [each.day for each in s.mirrors.upkeep.values()] == [FIRST_DAY] * 2
    change(s, "web", day=FIRST_DAY - 29)
    assert scrub_schedule.next_upkeep_changes(s) == EMPTY
    change(s, "web", day=FIRST_DAY - 30)
    assert changed(s)["web"].scrub is ScrubStage.RUNNING


def test_one_mirror_is_scrubbed_at_a_time(s):
    change(s, "web", day=FIRST_DAY - 31)
    change(s, "db", day=FIRST_DAY - 40)
    assert list(changed(s)) == ["db"]
    change(s, "web", scrub=ScrubStage.WANTED)
    assert list(changed(s)) == ["web"]
    change(s, "db", scrub=ScrubStage.RUNNING, scrubs=1)
    assert changed(s) == {}


def test_a_broken_scrub_is_repeated_on_the_next_day(s):
    change(s, "web", broken="the link")
    assert changed(s) == {}
    change(s, "web", day=FIRST_DAY - 1)
    assert list(changed(s)) == ["web"]


def test_no_scrub_begins_by_itself_on_a_kernel_that_it_could_crash(s):
    s.mirrors.hosts[2] = replace(s.mirrors.hosts[2], fragile=True)
    change(s, "web", day=FIRST_DAY - 30)
    assert changed(s) == {}
    change(s, "web", scrub=ScrubStage.WANTED)
    assert list(changed(s)) == ["web"]


def test_a_day_from_a_wrong_clock_does_not_end_the_schedule(s):
    change(s, "web", day=FIRST_DAY + 9000)
    assert changed(s)["web"].day == FIRST_DAY


def test_a_copy_that_is_needed_is_not_offline_later(s):
    change(s, "web", offline=2)
    assert changed(s) == {}
    s.mirrors.rows["web"] = replace(s.mirrors.rows["web"], sole=2)
    change(s, "db", offline=2)
    assert {name: each.offline for name, each in changed(s).items()} == {"web": 0, "db": 0}


def test_the_upkeep_goes_with_its_mirror(s):
    s.mirrors.upkeep["gone"] = Upkeep("gone")
    assert [(each.key, each.text) for each in scrub_schedule.next_upkeep_changes(s).extras] == [("gone", "")]
