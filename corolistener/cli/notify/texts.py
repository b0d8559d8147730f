"""Writes the text of a notification. If the daemon or the stores do not answer, the text in the job is sent."""

import contextlib
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from corolistener.answers.vms import Vms
from corolistener.cli.common import session
from corolistener.cli.history import incident
from corolistener.cli.history.stores import Stores
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.diagnosis.debounce import Key
from corolistener.diagnosis.digest import current_problem_lines, problem_key_lines, subject_line
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.diagnosis.vms import unknown_vm_lines
from corolistener.errors import CorolistenerError
from corolistener.host import files
from corolistener.host.threads import start_thread
from corolistener.text import database_text, hold_text, render, vm_text
from corolistener.wire.control.arguments import replace_control_characters
from corolistener.wire.notices import NO_QUORUM, OPEN, OVER, PROBLEM, PROBLEM_OVER, REPLICATION, VMS_WAIT, Job
from corolistener.wire.pull import TEXT_MOST

TEST = "test"
ALARMS = (OPEN, NO_QUORUM, VMS_WAIT, REPLICATION, PROBLEM)
"""These topics ask a person to act, so they begin with the cause and its remedy."""
DETAILS_S = 15.0
NAME_S = 2.0
INCIDENTS_MOST = 3
VMS_MOST = 50
"""The numbers of incidents and VMs that one notification describes in full."""
SUBJECT_MOST = 200
BODY_MOST = 200_000


class Message(NamedTuple):
    """A notification. No field has control characters, except for the line breaks in `body`."""

    id: str
    topic: str
    cluster: str
    node: str
    subject: str
    body: str


def build_message(job: Job, config: str | None) -> Message:
    """Return the notification for a job. Takes at most DETAILS_S and NAME_S."""
    node = replace_control_characters(socket.gethostname())
    brief, details, command = _topic_parts(job, node)
    problems = start_thread(lambda: _fetch_problem_lines(config))
    end = time.monotonic() + DETAILS_S
    try:
        subject, *lines = start_thread(lambda: list(details(config, job.subjects))).result(DETAILS_S)
    except Exception as error:  # noqa: BLE001 - no error in the details may cost the notification
        subject = job.headline
        lines = [brief, *job.lines, "", f"Further details are not available: {_describe_error(error)}"]
    current: Sequence[str] = job.problems
    with contextlib.suppress(Exception):
        current = problems.result(max(0.0, end - time.monotonic()))
    if current and job.topic in ALARMS:
        lines = [*current, "", *lines]
    elif current:
        lines = [*lines, "", *current]
    cluster = _read_cluster_name(config)
    body = truncate_with_note("\n".join(map(replace_control_characters, lines)), BODY_MOST)
    footer = f"\n\nSent by {node}. `corolistener {command}` shows the current state.\n"
    return Message(
        job.id,
        job.topic,
        cluster,
        node,
        replace_control_characters(f"[{cluster}] {subject or brief}")[:SUBJECT_MOST],
        body + footer,
    )


def _describe_error(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return f"they took longer than {DETAILS_S:.0f} s; this host may be overloaded"
    return str(error) if isinstance(error, CorolistenerError) else type(error).__name__


def truncate_with_note(text: str, most: int) -> str:
    """Return at most `most` characters of a text, with a note if some are left out."""
    note = "\n(the rest is left out)"
    return text if len(text) <= most else text[: most - len(note)] + note


def _read_cluster_name(config: str | None) -> str:
    def read_name() -> str:
        path = session.load_settings(config).cluster.corosync_conf
        return read_facts(parse(files.read_limited(Path(path), TEXT_MOST)[0], path)).cluster_name

    try:
        return replace_control_characters(start_thread(read_name).result(NAME_S) or "corolistener")
    except (CorolistenerError, OSError):
        return "corolistener"


def _topic_parts(job: Job, node: str) -> tuple[str, Callable[[str | None, Sequence[str]], Iterator[str]], str]:
    """Return a short subject, the function for the details, and the command that shows more.

    The function yields a better subject or '', and then the lines of the body.
    """
    names = vm_text.join_words(job.subjects, 3)
    count = len(job.subjects)
    codes = vm_text.join_words(sorted({Key.parse(each).code for each in job.subjects}), 3)
    kinds = {
        OVER: (
            f"incident {names} is over" if count == 1 else f"incidents {names} are over",
            _incident_details,
            "incident list",
        ),
        OPEN: (f"incident {names} is not over", _incident_details, "incident list"),
        NO_QUORUM: (f"no quorum on {node}", _no_quorum_details, "status"),
        VMS_WAIT: (f"{vm_text.format_count(count)} should run and cannot: {names}", _waiting_vm_details, "vm list"),
        REPLICATION: ("the replication of the database is broken", _replication_details, "database status"),
        PROBLEM: (f"a problem lasts: {codes}", _lasting_problem_details, "status"),
        PROBLEM_OVER: (f"no longer a problem: {codes}", _ended_problem_details, "status"),
    }
    return kinds.get(job.topic, (f"test message from {node}", _test_details, "status"))


def _test_details(config: str | None, subjects: Sequence[str]) -> Iterator[str]:
    yield from ("", "This is a test. Notifications about incidents and lasting problems arrive in this way.")


def _incident_details(config: str | None, ids: Sequence[str]) -> Iterator[str]:
    headings, reports = incident.describe_incidents(Stores(session.load_settings(config)), ids, INCIDENTS_MOST)
    yield headings[-1] + (f"; and {len(headings) - 1} more" if len(headings) > 1 else "")
    if len(headings) > 1:
        yield from (*headings, "")
    for lines in reports:
        yield from (*lines, "")


def _no_quorum_details(config: str | None, subjects: Sequence[str]) -> Iterator[str]:
    with session.open_reader(config) as daemon:
        status = daemon.status()
    names = vm_text.node_names(status["nodes"])
    me = status["node"]["id"]
    here = [names[each["id"]] for each in status["nodes"] if each["member"] or each["id"] == me]
    if held := [names[node] for node in hold_text.held_nodes(status)]:
        yield f"error: no working daemon on {vm_text.join_words(held, 5)}; {hold_text.REPAIR}"
    else:
        yield f"no quorum on {vm_text.join_words(here, 5)}"
    vms_run = render.is_disarmed(status) or status.get("hold") == "holds"
    stopped = "the service does" if vms_run else "the service and the managed VMs do"
    yield f"No quorum or no lease on {vm_text.join_words(here)}: {stopped} not run there."
    if len(here) < len(names) and not held:
        yield "If the other nodes have a quorum, they go on."


def _lasting_problem_details(config: str | None, keys: Sequence[str]) -> Iterator[str]:
    with session.open_reader(config) as daemon:
        status = fetch_diagnosis(daemon.request)
    yield subject_line(status["problems"], keys)
    yield "These problems are new, and last:"
    yield from problem_key_lines(keys, vm_text.node_names(status["nodes"]))


def _ended_problem_details(config: str | None, keys: Sequence[str]) -> Iterator[str]:
    yield ""
    yield "These problems are over:"
    yield from problem_key_lines(keys, session.fetch_node_names(config))


def _fetch_problem_lines(config: str | None) -> list[str]:
    with session.open_reader(config) as daemon:
        status = fetch_diagnosis(daemon.request)
    return [*current_problem_lines(status["problems"]), *(f"note: {line}" for line in unknown_vm_lines(status))]


def _waiting_vm_details(config: str | None, waiting: Sequence[str]) -> Iterator[str]:
    shown = sorted(waiting)[:VMS_MOST]
    with session.open_reader(config) as daemon:
        names = vm_text.node_names(daemon.status()["nodes"])
        found: Vms = daemon.request("vms", {"names": shown})
    yield ""
    rows = [
        (vm["name"], vm_text.node_name(names, vm["node"]), "; ".join(vm_text.describe_problems(vm, names)))
        for vm in found["vms"]
    ]
    yield from render.table([("vm", "node", "why"), *rows])
    if len(waiting) > len(shown):
        yield f"and {len(waiting) - len(shown)} more"


def _replication_details(config: str | None, nodes: Sequence[str]) -> Iterator[str]:
    with session.open_reader(config) as daemon:
        status = daemon.status()
    yield "; ".join(status["database"]["warnings"]) if status["database"] else ""
    yield from database_text.status_lines(status, warnings=False)
