"""A migration out of the cluster meets a move, a start by hand or the latch (safety rule 55)."""

from corolistener.core.model.migration.outside import Mark, mark_of
from corolistener.sim.runs.script import Teller


def told(*lines):
    teller = Teller()
    teller.play(["nodes 3", "vms progress", "boot", "settle", "vm create a on n2", "settle", *lines])
    return teller


def row(teller):
    return teller.w.daemons[1].pump.core.state.replica.ledger.placements["a"]


def test_a_relocation_does_not_resume_the_source():
    sending = ["order n1 move a n3 cold", "advance 50ms", "outside a n2 begins", "advance 50ms"]
    teller = told(*sending, "outside a n2 hands-over", "advance 30s")
    assert mark_of(row(teller).vm) is Mark.MAY_HAVE_LEFT
