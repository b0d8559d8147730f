"""Figures: when a goal counts as reached, and the data file and the pages that contain them."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from bench import pages, place
from bench.bench import PARTS, Bench, Part, check_recordable, chosen, run
from bench.figures import Figure, notes, table
from bench.peers import Match
from lab.cluster import LabError


@pytest.mark.parametrize(
    ("median", "most", "reached"),
    [(None, None, None), (2.0, None, True), (1.9, None, False), (2.0, 30.0, True), (2.0, 29.9, False), (None, 30.0, True)],
)
def test_reached(median: float | None, most: float | None, reached: bool | None) -> None:
    figure = Figure("f", "ms", (1.0, 2.0, 30.0), median, most)
    assert figure.reached is reached
    plain = json.loads(json.dumps(figure.plain()))
    assert (plain["median"], plain["min"], plain["max"], plain["count"], plain["reached"]) == (2.0, 1.0, 30.0, 3, reached)


def test_tables() -> None:
    figures = [Figure("f", "ms", (0.25, 123.4), 3.0, 20.0, "one way"), Figure("a longer name", "×", (1.5,), note="one way")]
    assert len({line.index("ms") for line in table(figures)[1:2]}) == 1
    assert table(figures)[1].split()[:5] == ["f", "2", "61.8", "0.25", "123"]
    assert notes(figures) == ["one way"]


def test_the_pages_agree_with_the_data_file() -> None:
    runs = place.read()
    assert runs.keys() <= PARTS.keys()
    for path, text in pages.rendered(runs):
        assert path.read_text() == text, "run in tests/: python -m bench.pages"


@pytest.fixture
def top(tmp_path: Path) -> Path:
    """A copy of the data file and the pages."""
    for name in (place.DATA, pages.PAGE, pages.README):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(place.CHECKOUT / name, tmp_path / name)
    return tmp_path


def measured(part: str, rounds: int) -> dict[str, place.Run]:
    """Return a run that has the part's figures of the page, and another one."""
    names = [*(name for each, name in pages.SHOWN if each == part), 'a "detail"']
    rows = [Figure(name, "ms", (7654.0,) * rounds, median=1).row() for name in names]
    return {part: place.Run("scripts/bench --record", "abcd1234", "a machine", "0.1 before, 0.2 after", rows, ["a note"])}


def test_a_part_replaces_only_its_own_figures(top: Path) -> None:
    before, new = place.read(top), measured("peers/defaults", 5)
    pages.record(new, top)
    assert place.read(top) == {**before, **new}
    page = (top / pages.PAGE).read_text()
    assert "| node killed → its VM runs (ms) | 7654 | 7654 |\n" in page
    assert " other host | 7654 ms | 7654 to 7654 |\n" in pages.listed(measured("storage/readme", 5), pages.OF_RECIPE)
    assert "| `peers/defaults` | abcd1234 | a machine |\n" in page
    assert "detail" not in page
    pages.record({"peers/defaults": before["peers/defaults"]._replace(figures=new["peers/defaults"].figures)}, top)
    assert "abcd1234" not in (top / pages.PAGE).read_text()


def test_a_page_shows_no_figure_with_fewer_than_five_rounds(top: Path) -> None:
    before = place.read(top)
    for part in ("peers/defaults", "storage/readme"):
        with pytest.raises(pages.RefusedError, match="needs 5 rounds"):
            pages.record(measured(part, 4), top)
        assert not any("7654" in text for _, text in pages.rendered(measured(part, 4)))
        assert any("7654" in text for _, text in pages.rendered(measured(part, 5)))
    assert place.read(top) == before
    pages.record({**measured(pages.AT_REST, 1), **measured("xapi", 1)}, top)
    for name in (pages.PAGE, pages.README):
        assert "CPU at rest, ten VMs (ms) | 7654 |" in (top / name).read_text()


def test_too_few_rounds_are_refused_before_the_run() -> None:
    check_recordable(chosen(["storage", "xapi:1", "peers/at-rest:1"]), None, quick=False)
    for word, rounds, quick in (("storage:4", None, False), ("peers/defaults", 1, False), ("xapi", None, True)):
        with pytest.raises(ValueError, match="--record"):
            check_recordable(chosen([word]), rounds, quick)


def test_a_part_that_fails_loses_no_figure() -> None:
    def broken(_: Bench) -> Iterator[Figure]:
        yield Figure("before", "ms", (1.0,))
        raise TimeoutError("no quorum")

    told: list[str] = []
    bench = Bench(5, False, told.append)
    rounds = Part("", lambda b: [Figure("rounds", "", (b.turns(9),))])
    assert run(bench, {"a": Part("", broken), "b": rounds._replace(rounds=2), "c": rounds}, 0) == ["a"]
    assert [each.values for each in bench.figures] == [(1.0,), (2,), (5,)]
    assert any("no quorum" in line for line in told)


def test_a_peer_that_fails_is_left_out() -> None:
    def hangs() -> int:
        calls.append("theirs")
        raise AssertionError("no takeover")

    calls: list[str] = []
    match = Match(3, lambda text: None)
    assert match.alternate("kill", {"theirs": hangs, "ours": lambda: 1}) == {"ours": [1, 1, 1]}
    assert match.failed == calls == ["theirs"]
    with pytest.raises(LabError, match="left out: theirs"):
        match.check()


def test_the_choice_of_parts() -> None:
    assert {name: part.rounds for name, part in chosen(["vms/kill:2", "list"]).items()} == {"list": None, "vms/kill": 2}
    peers = ("address", "vm", "defaults", "power-loss", "ten-vms", "at-rest", "rest", "load")
    assert list(chosen(["peers"])) == [f"peers/{each}" for each in peers]
    assert chosen(["all", "vms:2"]).keys() == chosen([]).keys() == PARTS.keys()
    for word in ("takeoff", "vms:0", "vms:", "vms:x", "all:2"):
        with pytest.raises(ValueError, match=word):
            chosen([word])
