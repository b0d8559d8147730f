"""The planner part of scripts/bench, which runs without nodes. The measured times are not checked."""

import json
import subprocess

import pytest
from bench import planner
from lab.cluster import CHECKOUT

SOME = 3000


def test_every_cluster_is_what_it_says() -> None:
    for kind, placed, owed in (("mixed", True, False), ("full", False, True), ("tight", True, True), ("limited", True, False)):
        result, took = planner.measured(planner.cluster(kind, SOME), 1)
        assert len(took) == 1
        assert len(result.placements) + len(result.owed) == planner.LOST
        assert (bool(result.placements), bool(result.owed)) == (placed, owed), kind


def test_one_loss_of_32_is_searched_exhaustively() -> None:
    notes = [figure.note for figure in planner.any_losses(False, 1)]
    assert ["not exhaustive" in note for note in notes] == [False, True, True, True]
    assert all("yes: " in note for note in notes[:2])


def test_the_unbalanced_cluster_needs_moves_of_each_cause() -> None:
    (figure,) = planner.balancing(1, SOME)
    assert all(cause in figure.note for cause in ("rule", "failback", "memory")), figure.note


@pytest.mark.long
def test_as_people_type_it() -> None:
    argv = [CHECKOUT / "scripts" / "bench", "planner", "--rounds", "1", "--json"]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=300, check=True)
    figures = json.loads(done.stdout)["figures"]
    assert figures[-1]["name"].startswith("balance")
    figures = figures[:13]
    assert all(figure["count"] == 1 and figure["goal"] == "median ≤ 1000" for figure in figures)
    assert "growth from 10,000 to 100,000 VMs" in done.stderr
