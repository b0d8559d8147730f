"""Describes the copies of mirrored disks, for `mirror list`, the diagnosis and the progress of commands."""

from collections.abc import Sequence
from datetime import UTC, datetime

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.core.model.sizes import format_bytes
from corolistener.text import render, vm_text

STATES = {
    "current": "is current",
    "behind": "is behind",
    "unconfirmed": "is not known to be current",
    "kept": "is kept from before a recovery",
    "failed": "has a failed disk",
    "missing": "is missing",
    "unknown": "is out of reach",
    "removed": "is gone with its host",
}
"""The text for each state of a copy (core/status/mirrors)."""
HARMLESS = "a guest's swap or discards are the usual cause, and then it needs no repair"
FAILED_SOURCE = (
    "that is an override: a disk that has failed during a resync may LACK the writes of that moment; "
    "check the guest's data afterwards"
)


def format_time_left(seconds: int) -> str:
    """Return an estimate, such as `4 minutes left`."""
    minutes = round(seconds / 60)
    if seconds < 60:
        return "less than a minute left"
    if minutes == 1:
        return "1 minute left"
    if minutes < 120:
        return f"{minutes} minutes left"
    return f"{round(minutes / 60)} hours left"


def format_progress(copy: MirrorCopy) -> str:
    """Return how far a resync or the zeroing has come, such as `43 %, 4 minutes left`; '' without such work."""
    return _format_percent_and_time(copy["percent"], copy["left_s"])


def format_read_progress(copy: MirrorCopy) -> str:
    """Return how far a copy has been read before the other is rebuilt, like `format_progress`."""
    return _format_percent_and_time(copy["read_percent"], copy["read_left_s"])


def _format_percent_and_time(percent: int | None, left_s: int | None) -> str:
    if percent is None:
        return ""
    if left_s is None:
        return f"{percent} %"
    return f"{percent} %, {format_time_left(left_s)}"


def format_slowest_progress(copies: Sequence[MirrorCopy]) -> str:
    """Return the progress of the copy that will take longest; '' if none has such work."""
    working = [each for each in copies if each["percent"] is not None]
    if not working:
        return ""
    slowest = format_progress(max(working, key=lambda each: (each["left_s"] or 0, -(each["percent"] or 0))))
    return slowest if len(copies) == 1 else f"the slowest has {slowest}"


def join_names(mirrors: Sequence[str]) -> str:
    """Return the names of some mirrors, and the number of the others."""
    return vm_text.join_words(mirrors, vm_text.NAMED_MOST)


def summarize_redundancy(mirrors: Sequence[MirroredDisk]) -> str:
    """Return how many mirrors have both copies."""
    whole = sum(all(copy["state"] == "current" for copy in each["copies"]) for each in mirrors)
    return f"{whole} of {len(mirrors)} with two current copies"


def format_copy_state(mirror: MirroredDisk, copy: MirrorCopy) -> str:
    """Return a copy's state for a table, such as `current` or `behind: 43 %, 4 minutes left`."""
    word = copy["state"]
    if mirror["stage"] == "creating" and word in ("missing", "behind"):
        word = "being made"
    elif word == "current" and copy["percent"] is not None and not copy["resyncing"]:
        word = "growing"
    elif word == "behind" and copy["apart"]:
        word = "offline" if copy["apart"] == "offline" else "kept apart"
    elif copy["read_percent"] is not None:
        return f"{word}, being read: {format_read_progress(copy)}"
    return ": ".join(filter(None, (word, format_progress(copy))))


def describe_copy(mirror: MirroredDisk, copy: MirrorCopy, names: dict[int, str]) -> str:
    """Return a copy's state as a sentence: `n2's copy of web is behind: 43 %, 4 minutes left`."""
    headline = f"{vm_text.node_name(names, copy['node'])}'s copy of {mirror['name']} {render.describe(STATES, copy['state'])}"
    return ": ".join(filter(None, (headline, format_progress(copy))))


def describe_scrub(mirror: MirroredDisk) -> str:
    """Return the present or the last scrub for a table, such as `2027-01-03: equal`."""
    found = mirror["scrub"]
    if found["state"] == "wanted":
        return "waiting"
    if found["state"] == "running":
        return _format_percent_and_time(found["percent"] or 0, found["left_s"])
    last = "never"
    if found["verified_s"] is not None:
        result = f"{format_bytes(found['differing'])} differed" if found["differing"] else "equal"
        last = f"{datetime.fromtimestamp(found['verified_s'], UTC).date()}: {result}"
    return f"{last}; the last try broke off" if found["broken"] else last


def unreadable_runs(copy: MirrorCopy) -> tuple[tuple[int, int], ...]:
    """Return the first sector and the count of each unreadable run."""
    return tuple((each["first"], each["count"]) for each in copy["unreadable"])


def format_sectors(runs: Sequence[tuple[int, int]], most: int = vm_text.NAMED_MOST) -> str:
    """Return these runs as a text, such as `24000 to 24007 and 31000`."""
    named = [str(first) if count == 1 else f"{first} to {first + count - 1}" for first, count in runs]
    return vm_text.join_words(named, most)


def describe_unreadable(host: str, name: str, runs: Sequence[tuple[int, int]]) -> str:
    return f"{host} cannot read the sectors {format_sectors(runs, len(runs))} of {name}"


def unreadable_advice(name: str, host: str) -> str:
    """Return the ways on from unreadable sectors."""
    repair = f"corolistener mirror repair {name}"
    return f"if they work again, run `{repair}`; otherwise `{repair} --zero-unreadable` on {host} LOSES only these sectors"


def link_test_advice(mirror: MirroredDisk, names: dict[int, str]) -> str:
    """Return the ends of a mirror's link with their MTUs, and how to test it with the largest frame."""
    ends = []
    for each in mirror["copies"]:
        device = f"{each['device']}, MTU {each['mtu']}" if each["mtu"] else "MTU unknown"
        ends.append(f"{vm_text.node_name(names, each['node'])} ({each['address']}, {device})")
    sender, receiver = sorted(mirror["copies"], key=lambda each: -each["mtu"])
    headers = 48 if ":" in receiver["address"] else 28
    ping = f"`ping -M do -s {(sender['mtu'] or 1500) - headers} {receiver['address']}`"
    test = f"{ping} on {vm_text.node_name(names, sender['node'])} must get answers"
    return f"the link between {' and '.join(ends)} may drop large frames: {test}"


def has_failed_source(mirror: MirroredDisk) -> bool:
    """Return whether a copy has failed, and the other is or may be incomplete."""
    disks = {each["disk"] for each in mirror["copies"]}
    return "diskless" in disks and disks <= {"diskless", "inconsistent", "unknown", "down"}
