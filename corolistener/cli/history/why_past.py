"""Reads past cluster states and recent decisions from the event history, for `corolistener why`."""

from collections.abc import Iterator
from datetime import datetime

from corolistener.answers.vms import Vm
from corolistener.cli.common import session
from corolistener.cli.history.stores import Stores
from corolistener.effects.store.reader import Past, Row, Wanted
from corolistener.effects.store.record import LAST_WORDS, escape_for_database, parse_epoch
from corolistener.effects.store.sharing import At, Newest
from corolistener.errors import ConfigError, RequestRefused
from corolistener.text import render, vm_text, why_text
from corolistener.text.history_text import format_time, last_words_lines

CAUSES = {
    "node-lost": "{} was lost",
    "storage": "its storage had failed on {}",
    "drain": "{} was drained",
    "given-up": "{} could not keep it running",
    "ordered": "an operator asked for it",
    **vm_text.MOVES,
}
"""The text for each reason why a VM needed a new node (core/placement/choices)."""
DECISIONS = ("vm-chosen", "vm-placed", "vm-moves")
NEWEST = 200
"""The maximum number of events to search in each store when looking for the last decision."""


def fetch_state_at(stores: Stores, time: datetime, vm: str | None) -> tuple[Past, str]:
    """Return the most reliable record of the cluster's state at `time`, and a heading that names the node that recorded it.

    If this node was down or had no quorum at that time, the other nodes are queried too. Raises RequestRefused if no node has a
    record.
    """
    question = At(time, escape_for_database(vm)[:255] if vm is not None else None)
    found = stores.query_local(question)
    if not any(each.cluster["quorate"] and each.alive for each in found.pasts):
        found = stores.query_all_nodes(question)
    if not found.pasts:
        why = "no daemon was running at that time, or the events were deleted" if found.answers else "no store can be read"
        raise RequestRefused("no-record", "; ".join([f"there is no record of {format_time(time)}: {why}", *found.missing]))
    best = max(found.pasts, key=_reliability_key)
    ended = ", and its daemon was killed or lost power after that" if best.alive is False else ""
    doubt = "" if best.alive else f" (its last earlier event was at {format_time(best.last)}{ended})"
    return best, f"at {format_time(time)}, as {vm_text.node_name(stores.names, best.observer)} saw it{doubt}:"


def _reliability_key(past: Past) -> tuple[object, ...]:
    """Return a sort key that ranks past states by reliability. The state with the newest primary view ranks highest.

    The recorded quorum is ignored, because a node may have died before it could record a loss of quorum.
    """
    return parse_epoch(past.cluster["epoch"] or "0.0"), past.alive is not False, bool(past.alive), past.last


def _fetch_events(config: str | None, wanted: Wanted, everywhere: bool = True) -> tuple[list[Row], dict[int, str]] | None:
    """Return the matching events sorted by time, and the node names.

    Return None if no event store is readable. This is not an error, because `why` can explain the current state without events.
    """
    try:
        stores = Stores(session.load_settings(config))
    except ConfigError:
        return None
    question = Newest(wanted, NEWEST)
    found = stores.query_all_nodes(question) if everywhere else stores.query_local(question)
    return (found.events_by_time(), stores.names) if found.answers else None


def explain_last_master_change(config: str | None, until: datetime | None, master: int | None) -> Iterator[str]:
    """Yield a line with the previous master and the time when `master` took over, if this node has recorded the change."""
    rows, names = _fetch_events(config, Wanted(until=until, codes=("master",)), everywhere=False) or ([], {})
    at = max((at for at, each in enumerate(rows) if each["fields"]["node"] != str(master)), default=len(rows))
    if at + 1 < len(rows):
        former = vm_text.node_name(names, rows[at]["fields"]["node"])
        seen = rows[at + 1]
        yield (
            f"previously, {former} was master; "
            f"{vm_text.node_name(names, seen['node'])} saw the change at {format_time(seen['time'])}"
        )


def explain_last_placement(config: str | None, until: datetime | None, vm: Vm) -> Iterator[str]:
    """Yield lines that describe the decision that placed a VM on its node.

    The decision is recorded only on the node that was master at that time.
    """
    found = _fetch_events(config, Wanted(until=until, vm=vm["name"], codes=DECISIONS))
    if found is None:
        return
    rows, names = found
    node = str(vm["to"] or vm["node"])
    rows = [each for each in rows if each["fields"].get("to", each["fields"]["node"]) == node]
    if not rows:
        yield "no reachable node has a record of the decision that placed this VM"
        return
    last = rows[-1]
    to = vm_text.node_name(names, node)
    step = {each["code"]: each["fields"] for each in rows if (each["boot"], each["boot_ms"]) == (last["boot"], last["boot_ms"])}
    choice, placed, moves = (step.get(code, {}) for code in DECISIONS)
    begin = (
        "last recorded decision, "
        f"by {vm_text.node_name(names, last['node'])} at {format_time(last['time'])}: it belongs on {to}"
    )
    if placed and not choice:
        yield f"{begin}: {placed.get('why') or ('its node was lost' if 'was' in placed else 'it was found running there')}"
        return
    was = vm_text.node_name(names, placed.get("was") or moves.get("node"))
    yield f"{begin}, because {render.describe(CAUSES, choice.get('cause', 'ordered')).format(was)}"
    yield from _why_chosen(choice, to)


def _why_chosen(choice: dict[str, str], to: str) -> Iterator[str]:
    """Yield lines that explain why the planner chose the node named `to`, and which nodes it excluded."""
    if "rule" in choice:
        sizes = (
            f"it needs {vm_text.format_mib(int(choice['memory_mib']))}, {vm_text.format_mib(int(choice['left_mib']))} remained"
        )
        yield f"  {to} won: {why_text.explain_choice(choice['rule'], choice['joined'])}; {sizes}"
    if choice.get("excluded"):
        yield f"  excluded, although they had at least as much free memory: {choice['excluded']}"


def explain_last_reset(config: str | None, until: datetime | None, node: int) -> Iterator[str]:
    """Yield lines that explain the node's most recent reset. The node saved the reason before the reset (log code
    `last-words`)."""
    rows, names = _fetch_events(config, Wanted(until=until, node=node, codes=(LAST_WORDS,))) or ([], {})
    if rows:
        yield from last_words_lines(vm_text.node_name(names, node), rows[-1]["fields"])
