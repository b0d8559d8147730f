"""Which findings of the self-check a node reports."""

from corolistener.cli.checks import report
from corolistener.cli.checks.findings import Finding
from corolistener.core.model import findings
from corolistener.core.model.findings import NodeFinding
from corolistener.diagnosis.rounds import Rounds
from corolistener.wire.control.self_check import CheckReport

DISK = NodeFinding(findings.DISK_UNUSABLE, "web", "it cannot be opened")
AGENT = NodeFinding(findings.AGENT, "fence agent 2", "no answer")


def ran(rounds, *found, agents=True, complete=True):
    rounds.on_round_result(CheckReport("", found, complete), agents, 0, 0)
    return rounds.findings


def test_a_finding_needs_two_rounds_and_its_end_one():
    rounds = Rounds(0)
    assert [ran(rounds, DISK), ran(rounds), ran(rounds, DISK), ran(rounds, DISK), ran(rounds)] == [None, (), (), (DISK,), ()]


def test_what_a_round_has_not_examined_stays():
    rounds = Rounds(0)
    rounds.on_manual_check(CheckReport("", (AGENT, DISK)), 0)
    assert ran(rounds, complete=False) == (AGENT, DISK)
    assert ran(rounds, agents=False) == (AGENT,)
    assert ran(rounds) == ()


def test_a_round_does_not_undo_a_later_check():
    rounds = Rounds(0)
    rounds.on_manual_check(CheckReport("", (DISK,)), 5)
    assert ran(rounds) == (DISK,)


def test_every_error_is_reported_and_of_the_warnings_those_with_a_code():
    found = [
        Finding("error", "key", "it is missing"),
        Finding("warning", "clock", "it is late"),
        Finding("warning", "locks", "they are local", code=findings.LOCKS),
        Finding("error", "daemon", "PANIC", code="panic", local=False),
    ]
    assert [(each.code, each.blocks) for each in report.from_findings(found, None).findings] == [
        ("check-failed", False),
        ("locks-unsafe", True),
    ]


def test_the_findings_of_3000_vms_are_summed_up_and_still_block_each():
    found = [Finding("error", "vms", "ü" * 2000, code=findings.DISK_UNUSABLE, vm=f"vm{n}") for n in range(3000)]
    *single, rest = report.from_findings(found, None).findings
    assert max(len(each.text.encode()) for each in single) <= findings.TEXT_MOST
    assert (len(single), rest.text, rest.vm, rest.blocks) == (20, "2980 more of this kind", "", True)
