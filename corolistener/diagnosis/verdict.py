"""The state of the cluster in one line, with which `status`, `top` and the web page begin."""

from collections.abc import Iterator
from typing import NamedTuple

from corolistener.answers.diagnosis import Diagnosed, Problem
from corolistener.diagnosis.causes import Folded, group_by_cause
from corolistener.diagnosis.rule import ERROR, NOTE, WARNING
from corolistener.diagnosis.vms import unknown_vm_lines, unprotected_rows
from corolistener.text import render, unprotected_text, vm_text

OK = "ok"
HEADINGS = {OK: "All is well", NOTE: "No fault", WARNING: "At risk", ERROR: "In trouble"}
HARMLESS = frozenset({"mirror-differs"})
"""The notes that take nothing from the protection of the VMs. Every other note rules out "All is well"."""
VMS_NOT_RUNNING = ("vms-down", "vms-suspended")
RESERVATIONS_MOST = 3


class ClusterVerdict(NamedTuple):
    """`level`: OK, or the level of a problem. `text`: one line, which begins with the heading of that level or of a panic."""

    level: str
    text: str


def judge_cluster(status: Diagnosed) -> ClusterVerdict:
    """Return the verdict. It is OK only if this node knows that every running VM would survive the loss of any node."""
    if status["panic"]:
        return ClusterVerdict(ERROR, render.panic_warning(status["panic"]))
    groups = group_by_cause(status["problems"])
    if faults := [group for group in groups if group.level != NOTE]:
        level = faults[0].level
        return ClusterVerdict(level, f"{HEADINGS[level]}: {'; '.join(_fault_clauses(status, faults))}")
    if reservations := list(dict.fromkeys(_reservations(status, groups))):
        return ClusterVerdict(NOTE, f"{HEADINGS[NOTE]}, but {_join_clauses(reservations)}")
    text = f"{HEADINGS[OK]}: {_describe_healthy_cluster(status)}"
    if stopped := [row for row in unprotected_rows(status) if not unprotected_text.is_active(row)]:
        text += f"; {unprotected_text.join_names(stopped)} {'is' if len(stopped) == 1 else 'are'} off, and not protected"
    return ClusterVerdict(OK, text)


def _join_clauses(clauses: list[str]) -> str:
    """A clause may have its own "and"."""
    more = [f"{len(clauses) - RESERVATIONS_MOST} more"] if len(clauses) > RESERVATIONS_MOST else []
    return "; ".join([*clauses[:RESERVATIONS_MOST], *more])


def _fault_clauses(status: Diagnosed, faults: list[Folded]) -> Iterator[str]:
    """Yield the most urgent fault, what the guests suffer, and the number of the other faults."""
    first, *others = faults
    yield _headline(first.cause["text"])
    if not status["quorate"]:
        yield "the state of the other nodes and their VMs is unknown here"
        return
    if _is_storage_lost_everywhere(status, first.cause):
        yield "no node reaches it"
    for problem in first.distinct_consequences():
        if problem["code"] in VMS_NOT_RUNNING:
            yield _headline(problem["text"])
    if len(others) == 1:
        yield "1 more problem"
    elif others:
        yield f"{len(others)} more problems"


def _is_storage_lost_everywhere(status: Diagnosed, cause: Problem) -> bool:
    """Such a problem names one node for all, but the repair is at the server."""
    failures = [each for each in status["health"]["storages"] if each["storage"] == cause["subject"]]
    return cause["code"] == "storage-failed" and len(failures) > 1 and not any(each["reached_by"] for each in failures)


def _reservations(status: Diagnosed, notes: list[Folded]) -> Iterator[str]:
    """Yield why not all is well, although nothing has failed."""
    for group in notes:
        if group.cause["code"] not in HARMLESS:
            yield _headline(group.cause["text"]).replace(", but not safe", ", and not safe")
    if "vms" not in status or "failover" not in status:
        yield "this node cannot tell whether the VMs would fail over"
        return
    yield from unknown_vm_lines(status)
    if len(status["nodes"]) == 1:
        yield "a single node cannot fail over"
    elif status["vms"]["states"] and not ("tolerance" in status and status["tolerance"]["any"]):
        yield "it is not known yet whether the VMs would fail over"


def _describe_healthy_cluster(status: Diagnosed) -> str:
    nodes = f"{len(status['nodes'])} nodes are online"
    running = status["vms"]["states"].get("running", 0)
    if not running:
        return f"{nodes}, and no VM runs"
    return f"{nodes}, {vm_text.format_count(running)} {'runs' if running == 1 else 'run'}, and any one node may fail"


def _headline(text: str) -> str:
    return text.partition(": ")[0]
