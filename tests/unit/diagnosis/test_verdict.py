"""The first line of `status` says that all is well only if it is."""

import pytest

from corolistener.cli import status
from corolistener.diagnosis.problems import with_problems
from corolistener.diagnosis.rule import RULES
from corolistener.diagnosis.verdict import HARMLESS, OK, judge_cluster

from .examples import answers


def healthy():
    given = answers("vms-pinned")
    given["tolerance"]["pinned"] = []
    return given


def first_line(given):
    return next(status.status_lines(with_problems(given)))


def test_a_healthy_cluster():
    assert first_line(healthy()) == "All is well: 3 nodes are online, 1 VM runs, and any one node may fail"


@pytest.mark.parametrize("code", RULES)
def test_the_verdict_has_the_level_of_the_problem(code):
    diagnosed = with_problems(answers(code))
    expected = OK if code in HARMLESS else diagnosed["problems"][0]["level"]
    verdict = judge_cluster(diagnosed)
    assert verdict.level == expected
    assert verdict.text.startswith("All is well") == (code in HARMLESS)


@pytest.mark.parametrize(
    ("code", "start"),
    [
        ("maintenance", "No fault, but gamma is in maintenance"),
        ("disarmed", "DISARMED by "),
        ("no-quorum", "In trouble: this node has no quorum; the state of the other nodes and their VMs is unknown here"),
        ("proof-missing", "In trouble: gamma is lost"),
    ],
)
def test_the_verdict_names_the_cause(code, start):
    assert first_line(answers(code)).startswith(start)


def test_an_unprotected_vm_is_a_reservation():
    given = healthy()
    given["vms"]["unprotected"] = 1
    given["vms"]["unprotected_by_node"] = [{"node": 1, "count": 1, "vms": [{"name": "a", "why": ""}], "unknown": ""}]
    assert first_line(given) == "No fault, but a on alpha is not protected"


@pytest.mark.parametrize("missing", ["vms", "failover", "tolerance"])
def test_a_node_that_lacks_an_answer_does_not_say_that_all_is_well(missing):
    given = healthy()
    del given[missing]
    assert first_line(given).startswith("No fault, but ")


def test_the_third_node_of_a_pair_is_marked():
    given = healthy()
    given["vms"]["nodes"][1]["hypervisor"] = False
    lines = status.status_lines(with_problems(given))
    assert [line.split()[0] for line in lines if line.endswith("votes, and runs no VMs")] == ["beta"]


def test_a_single_node_cannot_fail_over():
    given = healthy()
    del given["nodes"][1:]
    assert first_line(given) == "No fault, but a single node cannot fail over"
