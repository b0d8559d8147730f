"""Figures: when a goal counts as reached, and the sections of the pages that contain them."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench import pacemaker, place
from bench.bench import PARTS, Bench, Part, chosen, run
from bench.figures import Figure, markdown, notes, table
from bench.peers import Match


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
    assert markdown(figures)[2].startswith("| f | 2 | 61.8 | 0.25 | 123 | ms | median ≤ 3, worst ≤ 20 | NO |")
    assert notes(figures) == ["one way"]


def test_a_page_keeps_one_section() -> None:
    text = "# it\n\nwords\n"
    once = place.put(text, place.section([Figure("f", "ms", (1.0,))], "a machine"))
    assert once.startswith(text)
    assert once.count(place.TITLE) == 1
    followed = once + "\n## License\n\nBSD\n"
    again = place.put(followed, place.section([Figure("g", "ms", (2.0,))], "another"))
    assert again.count(place.TITLE) == 1
    assert "| g |" in again
    assert "| f |" not in again
    assert again.endswith("\n\n## License\n\nBSD\n")


def test_both_pages_get_the_same_run(tmp_path: Path) -> None:
    (tmp_path / "docs").mkdir()
    for name in (place.PAGE, "README.md"):
        (tmp_path / name).write_text((place.CHECKOUT / name).read_text())
    figures = [Figure(name, "ms", (1.0, 7.0, 9.0)) for name in ("other", *place.HEADLINES)]
    place.write_pages(figures, "a machine", "scripts/bench --readme", tmp_path)
    readme, page = ((tmp_path / name).read_text() for name in ("README.md", place.PAGE))
    assert [name for name in ("other", *place.HEADLINES) if f"| {name} (ms) | 7.00 |" in readme] == list(place.HEADLINES)
    assert readme.count("| ---: |\n") == 1, "the README has one table of figures"
    assert page.count("| 3 | 7.00 | 1.00 | 9.00 |") == len(figures)
    assert "\n## Pages\n" in readme
    assert "\n## Method\n" in page
    assert "`scripts/bench --readme` on a machine." in page
    assert page.count("| figure | n |") == 1, "a table of another run is left"


def test_the_readme_has_a_column_for_each_peer() -> None:
    cells = (("kill", "ours", (1.0, 2.0, 9.0)), ("kill", "theirs", (300.0,)), ("VM", "ours", (0,)))
    figures = [Figure("f", "ms", values, cell=(row, column)) for row, column, values in cells]
    shown = place.headlines([*figures, Figure("other", "ms", (1.0,))]).splitlines()
    assert shown[-4:] == ["|  | ours | theirs |", "| --- | ---: | ---: |", "| kill (ms) | 2.00 | 300 |", "| VM (ms) | 0 |  |"]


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


def test_a_peer_that_fails_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    def hangs() -> int:
        calls.append("theirs")
        raise AssertionError("no takeover")

    calls: list[str] = []
    monkeypatch.setattr(pacemaker, "version", str)
    match = Match(3, lambda text: None)
    assert match.alternate("kill", {"theirs": hangs, "ours": lambda: 1}, 3600) == {"ours": [1, 1, 1]}
    assert match.failed == calls == ["theirs"]
    assert match.alternate("cut", {"ours": lambda: 1}, 0) == {"ours": [1]}, "without time, one round is left"


def test_the_choice_of_parts() -> None:
    assert {name: part.rounds for name, part in chosen(["vms:2", "list"]).items()} == {"list": None, "vms": 2}
    assert chosen(["all", "vms:2"]).keys() == chosen([]).keys() == PARTS.keys() - {"isolated"}
    for word in ("takeoff", "vms:0", "vms:", "vms:x", "all:2"):
        with pytest.raises(ValueError, match=word):
            chosen([word])
