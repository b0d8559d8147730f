"""The random runs must find the losses of 0.6.0, if their mends are taken out."""

from dataclasses import replace

import pytest
from sabotages.test_sabotages import TABLE, rewrite

from corolistener.core.mirrors import tending
from corolistener.core.model.mirrors import MirrorStage
from corolistener.sim.checkers.rule import Violated
from lab.rack.kernels.pair import KernelPair
from lab.rack.kernels.random_runs import Run
from lab.rack.kernels.teller import RealTeller


class SabotagedPair(KernelPair):
    """Its agents run with these sabotages of rule 52."""

    def __init__(self, *harms):
        super().__init__()
        self._harms = harms

    def _start_hosts(self):
        for harm in self._harms:
            row = TABLE["52"][harm]
            path = self.lab.directory / "product" / row["file"]
            rewrite(path, path.read_text().replace(row["old"], row["new"]))
        super()._start_hosts()


def assert_a_write_is_lost(pair, seeds):
    """DRBD's races may spare a seed, so the first loss counts."""

    def play():
        for seed in seeds:
            print("seed", seed)
            Run(RealTeller(pair, patient=False), seed).play()

    with pytest.raises(Violated, match=r"misses \d+ acknowledged writes") as found:
        play()
    print(found.value)


def test_a_permit_that_outlives_its_mirror(monkeypatch):
    permit = tending._permit_steps

    def also_in_a_removal(facts, state):
        return permit(replace(facts, row=replace(facts.row, stage=MirrorStage.READY)), state)

    monkeypatch.setattr(tending, "_permit_steps", also_in_a_removal)
    with SabotagedPair("an attach leaves an earlier permit", "an upgrade leaves stale permits") as pair:
        assert_a_write_is_lost(pair, (1, 13))


def test_a_dead_disk_that_meets_the_stale_copy():
    with SabotagedPair("a failed disk calls no handler") as pair:
        assert_a_write_is_lost(pair, (8, 0, 26))
