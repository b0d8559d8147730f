"""The grant of the row beside a primary that another program holds open, in a simulated pair."""

from dataclasses import replace

from corolistener.core.mirrors import row_changes
from corolistener.sim.runs.script import Teller

PAIR = ("nodes 2 device=1", "vms mirrors", "boot", "settle", "mirror n1 create web", "advance 4s")
MOVED = ("vm create a on n1 mirrors=web", "advance 3s", "fault mirror-held-open n1", "order n1 move a n2", "advance 15s")


def test_only_a_primary_without_a_guest_is_passed_over():
    teller = Teller()
    teller.play([*PAIR, *MOVED])
    s = teller.w.daemons[1].pump.core.state
    row = s.mirrors.rows["web"]
    assert s.mirrors.reports[1][row.id].primary
    assert [row_changes._may_write(s, row, node) for node in (1, 2)] == [False, True]
    s.mirrors.reports[1][row.id] = replace(s.mirrors.reports[1][row.id], used=True)
    assert row_changes._may_write(s, row, 1)
