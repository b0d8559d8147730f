"""The one list of all VMs, for `vm list` and the pages."""

import textwrap
from collections.abc import Iterator
from typing import NamedTuple

from corolistener.answers.vms import AllVms, UnprotectedRow, Vm
from corolistener.core.protocol import commands
from corolistener.text import render, unprotected_text, vm_text

NOTE_MOST = 160
"""The characters of a reason in a row."""


class Line(NamedTuple):
    """A VM in the list. `note` is the first thing to know about it, or ''."""

    name: str
    node: int
    state: str
    memory_mib: int
    is_protected: bool
    note: str


def line_of_managed(vm: Vm, names: dict[int, str]) -> Line:
    first, *rest = list(vm_text.describe_problems(vm, names)) or [""]
    note = _shorten(first)
    if rest or note != first:
        note += f"; see `{commands.vm_command('show', vm['name'])}`"
    return Line(vm["name"], vm["node"], vm_text.display_state(vm), vm["memory_mib"], not vm_text.why_unprotected(vm), note)


def line_of_unprotected(row: UnprotectedRow, names: dict[int, str]) -> Line:
    parts = (unprotected_text.describe_fate(row, names), _shorten(unprotected_text.describe_protection(row)))
    return Line(
        row["name"], row["node"], unprotected_text.state_word(row), row["memory_mib"], False, "; ".join(filter(None, parts))
    )


def _shorten(reason: str) -> str:
    """Cut before a clause if possible, so that no command is cut in half."""
    while len(reason) > NOTE_MOST and "; " in reason:
        reason = reason.rpartition("; ")[0]
    if len(reason) <= NOTE_MOST:
        return reason
    return textwrap.shorten(reason.partition("`")[0], NOTE_MOST, placeholder=" ...")


def table_lines(answer: AllVms) -> Iterator[str]:
    """Yield a heading, and one line for each VM."""
    names = vm_text.node_names(answer["nodes"])
    lines = [line_of_managed(vm, names) for vm in answer["vms"]]
    lines += [line_of_unprotected(row, names) for row in answer["others"]["vms"]]
    rows = [("name", "host", "state", "memory", "protected", "")]
    for each in sorted(lines):
        host = vm_text.node_name(names, each.node)
        memory = vm_text.format_mib(each.memory_mib or None)
        rows.append((each.name, host, each.state, memory, "yes" if each.is_protected else "no", each.note))
    return render.table(rows)
