"""Parses the requests that change votes, kill a node or shut a node down (docs/coming-from/cman.md).

Each parser raises RequestRefused `bad-request` if an argument is invalid.
"""

from corolistener.errors import RequestRefused
from corolistener.wire.control.arguments import Frame, one_line, shown, yes_in


def votes_in(args: Frame) -> int:
    """Return the number of votes in a `votes` or `expected` request."""
    votes = args.get("votes")
    if type(votes) is not int or votes < 0:
        raise RequestRefused("bad-request", f"votes: expected a whole number from 0, found {shown(votes)}")
    return votes


def kill_reason_in(args: Frame, most: int) -> str:
    """Return the reason given in a `kill` request, or a default. `most` is corosync's length limit in bytes."""
    reason = args.get("reason")
    if reason in (None, ""):
        return "an operator asked for it"
    if not isinstance(reason, str) or not reason.isprintable() or len(reason.encode()) > most:
        raise RequestRefused("bad-request", f"reason: expected one line of at most {most} bytes, found {shown(reason)}")
    return reason


def leave_in(args: Frame) -> tuple[bool, bool, bool, bool]:
    """Return the arguments `removed`, `forced`, `drain` and `wait` of a `leave` request."""
    return yes_in(args, "removed"), yes_in(args, "forced"), yes_in(args, "drain", False), yes_in(args, "wait", True)


def shutdown_reply_in(args: Frame) -> tuple[bool, str]:
    """Return whether a local program agrees to the shutdown, and the program's reason as one printable line."""
    yes, reason = yes_in(args, "yes"), args.get("reason") or "no reason given"
    if not isinstance(reason, str):
        raise RequestRefused("bad-request", f"reason: expected text, found {shown(reason)}")
    return yes, one_line(reason)
