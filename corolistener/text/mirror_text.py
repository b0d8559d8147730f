"""Describes the copies of mirrored disks, for `mirror list`, the diagnosis and the progress of commands."""

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.text import render, vm_text

STATES = {
    "current": "is current",
    "behind": "is behind",
    "unconfirmed": "is not known to be current",
    "kept": "is kept from before a recovery",
    "failed": "has a failed disk",
    "missing": "is missing",
    "unknown": "is not reported",
    "removed": "is gone with its host",
}
"""The text for each state of a copy (core/status/mirrors)."""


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
