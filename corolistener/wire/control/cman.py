"""Parses the requests that change votes, kill a node or shut a node down (docs/coming-from/vmmanager-cman-xen.md#cman).

Each parser raises RequestRefused `bad-request` if an argument is invalid.
"""

from corolistener.errors import RequestRefused
from corolistener.wire.control.arguments import Frame, format_for_error, parse_bool, replace_control_characters


def parse_votes(args: Frame) -> int:
    """Return the number of votes in a `votes` or `expected` request."""
    votes = args.get("votes")
    if type(votes) is not int or votes < 0:
        raise RequestRefused("bad-request", f"votes: expected a whole number from 0, found {format_for_error(votes)}")
    return votes


def parse_kill_reason(args: Frame, most: int) -> str:
    """Return the reason given in a `kill` request, or a default. `most` is corosync's length limit in bytes."""
    reason = args.get("reason")
    if reason in (None, ""):
        return "an operator asked for it"
    if not isinstance(reason, str) or not reason.isprintable() or len(reason.encode()) > most:
        raise RequestRefused(
            "bad-request", f"reason: expected one line of at most {most} bytes, found {format_for_error(reason)}"
        )
    return reason


def parse_leave_options(args: Frame) -> tuple[bool, bool, bool, bool]:
    """Return the arguments `removed`, `forced`, `drain` and `wait` of a `leave` request."""
    return (
        parse_bool(args, "removed"),
        parse_bool(args, "forced"),
        parse_bool(args, "drain", False),
        parse_bool(args, "wait", True),
    )


def parse_shutdown_reply(args: Frame) -> tuple[bool, str]:
    """Return whether a local program agrees to the shutdown, and the program's reason as one printable line."""
    yes, reason = parse_bool(args, "yes"), args.get("reason") or "no reason given"
    if not isinstance(reason, str):
        raise RequestRefused("bad-request", f"reason: expected text, found {format_for_error(reason)}")
    return yes, replace_control_characters(reason)
