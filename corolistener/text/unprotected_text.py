"""Describes the VMs that the cluster does not manage, from the answer to `unprotected-vms`."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from corolistener.answers.vms import UnprotectedRow, UnprotectedRows
from corolistener.core.protocol import commands, unmanaged
from corolistener.errors import RequestRefused
from corolistener.text import vm_text

NONE: UnprotectedRows = {"vms": [], "omitted": 0, "unlisted": [], "outdated": []}


def fetch_rows(request: Callable[[str, dict[str, Any]], Any]) -> UnprotectedRows:
    """Ask the daemon. While the package is upgraded, that may still be a daemon of 0.8.0, which lacks the verb."""
    try:
        found: UnprotectedRows = request("unprotected-vms", {})
    except RequestRefused:
        return NONE
    return found


def is_active(row: UnprotectedRow) -> bool:
    """Return whether the VM runs or is paused, or was so when its host was last seen."""
    return row["state"] in ("running", "paused")


def state_word(row: UnprotectedRow) -> str:
    if row["down"]:
        return "down"
    return "in-doubt" if is_active(row) and not row["current"] else row["state"]


def describe_fate(row: UnprotectedRow, names: dict[int, str]) -> str:
    """Return what has happened to the VM, or '' if it simply is in its state."""
    host = vm_text.node_name(names, row["node"])
    if row["down"] == "crash":
        return "it has crashed"
    if row["down"] and is_active(row):
        return f"it was {row['state']} when {host} was last seen, and still is if {host} is on"
    if row["down"]:
        return f"it went down with {host}"
    return f"it was {row['state']} when {host} last listed its VMs" if state_word(row) == "in-doubt" else ""


def describe_protection(row: UnprotectedRow) -> str:
    return f"not protected, because {unmanaged.describe_reason(row['why'])}"


def describe_remedy(row: UnprotectedRow, names: dict[int, str]) -> str:
    """Return what ends the problem of a VM that is down."""
    host = vm_text.node_name(names, row["node"])
    where = f"on {host}" if row["current"] else f"when {host} is back"
    start = commands.virsh_command("start", row["name"])
    return f"{where}, run `{start}`; or `{commands.vm_command('dismiss', row['name'])}` accepts that it stays down"


def join_names(rows: Iterable[UnprotectedRow]) -> str:
    return vm_text.join_words([row["name"] for row in rows], vm_text.NAMED_MOST)


def summarize(rows: list[UnprotectedRow], names: dict[int, str]) -> str:
    """Return `a (running on n1) and b (off on n2)`. Those that are down or run come first."""
    first = sorted(rows, key=lambda row: (not row["down"], not is_active(row)))
    words = [f"{row['name']} ({state_word(row)} on {vm_text.node_name(names, row['node'])})" for row in first]
    return vm_text.join_words(words, vm_text.NAMED_MOST)


def stopped_vm_lines(found: UnprotectedRows, nodes: Iterable[int], names: dict[int, str]) -> Iterator[str]:
    """Yield the VMs that are off on these nodes, for a plan. No other host could start them."""
    for node in nodes:
        if rows := [row for row in found["vms"] if row["node"] == node and not is_active(row)]:
            yield f"off on {vm_text.node_name(names, node)}, and not protected: {join_names(rows)}"


def _join_hosts(nodes: list[int], names: dict[int, str]) -> str:
    return vm_text.join_words([vm_text.node_name(names, node) for node in nodes], vm_text.NAMED_MOST)


def missing_vm_lines(found: UnprotectedRows, names: dict[int, str]) -> Iterator[str]:
    """Yield which VMs the list may lack."""
    if found["unlisted"]:
        yield f"VMs that are not protected may be missing: no list has come from {_join_hosts(found['unlisted'], names)}"
    if found["outdated"]:
        yield f"VMs that are not protected are listed as last seen for {_join_hosts(found['outdated'], names)}"
    if found["omitted"]:
        yield f"not listed, and not protected: {vm_text.format_count(found['omitted'])}; see `virsh list --all` on each host"
