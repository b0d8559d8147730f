"""Describes the copies of mirrored disks, for `mirror list`, the diagnosis and the progress of commands."""

from collections.abc import Sequence

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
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
FAILED_SOURCE = "a disk that has failed during a resync may LACK the writes of that moment: check the guest's data afterwards"


def time_left(seconds: int) -> str:
    """Return an estimate, such as `4 minutes left`."""
    minutes = round(seconds / 60)
    if seconds < 60:
        return "less than a minute left"
    if minutes == 1:
        return "1 minute left"
    if minutes < 120:
        return f"{minutes} minutes left"
    return f"{round(minutes / 60)} hours left"


def progress(copy: MirrorCopy) -> str:
    """Return how far a resync or the zeroing has come, such as `43 %, 4 minutes left`; '' without such work."""
    if copy["percent"] is None:
        return ""
    if copy["left_s"] is None:
        return f"{copy['percent']} %"
    return f"{copy['percent']} %, {time_left(copy['left_s'])}"


def joint_progress(copies: Sequence[MirrorCopy]) -> str:
    """Return the progress of the copy that will take longest; '' if none has such work."""
    working = [each for each in copies if each["percent"] is not None]
    if not working:
        return ""
    slowest = progress(max(working, key=lambda each: (each["left_s"] or 0, -(each["percent"] or 0))))
    return slowest if len(copies) == 1 else f"the slowest has {slowest}"


def listed(mirrors: Sequence[str]) -> str:
    """Return the names of some mirrors, and the number of the others."""
    return vm_text.enumerated(mirrors, vm_text.NAMED_MOST)


def summary(mirrors: Sequence[MirroredDisk]) -> str:
    """Return how many mirrors have both copies."""
    whole = sum(all(copy["state"] == "current" for copy in each["copies"]) for each in mirrors)
    return f"{whole} of {len(mirrors)} with two current copies"


def state(mirror: MirroredDisk, copy: MirrorCopy) -> str:
    """Return a copy's state for a table, such as `current` or `behind: 43 %, 4 minutes left`."""
    word = copy["state"]
    if mirror["stage"] == "creating" and word in ("missing", "behind"):
        word = "being made"
    elif word == "current" and copy["percent"] is not None and not copy["resyncing"]:
        word = "growing"
    return ": ".join(filter(None, (word, progress(copy))))


def sentence(mirror: MirroredDisk, copy: MirrorCopy, names: dict[int, str]) -> str:
    """Return a copy's state as a sentence: `n2's copy of web is behind: 43 %, 4 minutes left`."""
    headline = f"{vm_text.called(names, copy['node'])}'s copy of {mirror['name']} {render.word(STATES, copy['state'])}"
    return ": ".join(filter(None, (headline, progress(copy))))


def has_failed_source(mirror: MirroredDisk) -> bool:
    """Return whether a copy has failed, and the other is or may be incomplete."""
    disks = {each["disk"] for each in mirror["copies"]}
    return "diskless" in disks and disks <= {"diskless", "inconsistent", "unknown", "down"}
