"""Each part of safety rule 37 is broken once in the core, and the checker must notice that in a story."""

from pathlib import Path

import pytest

from corolistener.core.model.reports import Report, VmState
from corolistener.core.placement import balance, board, inputs
from corolistener.core.recovery import hold_off, home_marks, migration, voluntary
from corolistener.sim.runs import script

STORIES = Path(__file__).parent / "placement"
SINGLY = type("Singly", (), {"split_by_affinity": staticmethod(lambda vms: [[vm] for vm in vms.values()])})


def _any_part(on: board.Board, *_: object) -> tuple[int, int]:
    """Send the first VM back and forth between two nodes."""
    return 0, 3 - min(on.vm_counts_by_node(0))


def _runs(report: Report) -> bool:
    return report.state is VmState.RUNNING


SABOTAGES = {
    "is on a node that is not a member": ("not-during-a-panic-or-a-recovery", [(hold_off, "why_not_calm", lambda s: "")]),
    "after the members have changed": ("failback", [(hold_off, "hold_off_ends_at", lambda s: 0)]),
    "by a restart": (
        "three-failures",
        [(voluntary, "why_not_migratable", lambda s, row: ""), (migration, "can_migrate", _runs)],
    ),
    "after 3 failures": ("three-failures", [(home_marks, "with_marks", lambda row, marks: row)]),
    "it swings": (
        "automatic-balance",
        [(balance, "_find_relieving_move", _any_part)],
    ),
    "of its group": ("automatic-balance", [(board, "planner", SINGLY), (inputs, "why_vms_do_not_fit", lambda *_, **__: "")]),
}


@pytest.mark.parametrize("said", SABOTAGES)
def test_a_broken_rule_is_noticed(said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    story, patches = SABOTAGES[said]
    for patch in patches:
        monkeypatch.setattr(*patch)
    teller = script.Teller()

    def play() -> None:
        for block in script.parse((STORIES / f"{story}.txt").read_text()).blocks:
            teller.play(block.commands, block.line)

    with pytest.raises(Exception, match=said):
        play()
