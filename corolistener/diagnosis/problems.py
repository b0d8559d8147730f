"""Collects the daemon's answers, and applies all rules to them."""

import contextlib
from collections.abc import Callable
from typing import Any

from corolistener.answers.diagnosis import Answers, Diagnosed, Problem
from corolistener.answers.vms import Layout, VmCounts, Vms
from corolistener.diagnosis import cluster, health, mirrors, nodes, self_checks, setup, vms  # noqa: F401 - fills RULES
from corolistener.diagnosis.causes import Found, find_root_causes
from corolistener.diagnosis.rule import LEVELS, RULES, Names
from corolistener.errors import RequestRefused
from corolistener.text import health_text, unprotected_text

Request = Callable[[str, dict[str, Any]], Any]

CLUSTER = "cluster"


def find_problems(answers: Answers) -> list[Problem]:
    """Return what is wrong, the most urgent first."""
    names = Names(answers)
    found = [Found(code, fault) for code, rule in RULES.items() for fault in rule.look(answers, names)]
    found.sort(key=lambda each: LEVELS.index(RULES[each.code].level))
    causes = find_root_causes(found)
    return [
        {
            "code": code,
            "level": RULES[code].level,
            "subject": fault.subject or (CLUSTER if fault.node is None else names(fault.node)),
            "node": fault.node,
            "text": fault.text,
            "remedy": fault.remedy,
            "cause": causes.get(at),
        }
        for at, (code, fault) in enumerate(found)
    ]


def fetch_diagnosis(request: Request) -> Diagnosed:
    """Ask the daemon, and return its answers with their problems. Raises what `request` raises, such as ClientError."""
    answers, layout = fetch_answers(request)
    if layout is not None:
        from corolistener.text import tolerance  # it imports the planner, which a cluster without VMs does not need

        answers["tolerance"] = tolerance.compute_summary(layout)
    return with_problems(answers)


def fetch_answers(request: Request) -> tuple[Answers, Layout | None]:
    """Return the daemon's answers, and the layout from which their `tolerance` is still to be computed, if there is one."""
    answers: Answers = request("status", {})
    with contextlib.suppress(RequestRefused):  # `layout` needs a quorum
        answers["vms"] = vm_counts(request("vms", {"most": 0}))
        answers["vms"]["others"] = unprotected_text.fetch_rows(request)
        answers["info"] = request("info", {})
        answers["failover"] = request("failover", {})
        if answers["vms"]["states"]:
            return answers, request("layout", {})
    return answers, None


def with_problems(answers: Answers) -> Diagnosed:
    """Return the answers with their problems."""
    return {**answers, "problems": find_problems(answers)}


def vm_counts(told: Vms) -> VmCounts:
    """Return the summary in an answer to `vms`."""
    return {
        "states": told["states"],
        "owed": told["owed"],
        "unprotected": told["unprotected"],
        "unprotected_by_node": told["unprotected_by_node"],
        "misplaced": told["misplaced"],
        "nodes": told["nodes"],
        "notable": told["notable"],
    }


def describe_problem(problem: Problem) -> str:
    """Return a problem with its remedy, as one line."""
    return f"{problem['text']}; {problem['remedy']}"


def node_problem_level(found: list[Problem], node: int) -> str:
    """Return the level of a node's most urgent problem; '' if it has no problem."""
    return next((each["level"] for each in found if each["node"] == node), "")


def healthy_duties(status: Diagnosed) -> list[tuple[str, str]]:
    """Return the topic and the state of each duty of the master that has no problem."""
    troubled = {each["subject"] for each in status["problems"] if each["code"].startswith("duty-")}
    return [(topic, text) for topic, text in health_text.describe_duties(status, Names(status).by_id) if topic not in troubled]
