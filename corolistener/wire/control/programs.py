"""Parses the requests of local programs for ports, barriers and the quorum device (docs/reference/client.md)."""

from typing import Annotated

import msgspec

from corolistener.errors import RequestRefused
from corolistener.wire.control.arguments import WHOLE_MOST, Frame, format_for_error, parse_number, replace_control_characters
from corolistener.wire.control.frames import MESSAGE_MOST, PORT_MOST

NAME_MOST = 64
"""Maximum length in bytes of the name of a program, a barrier or a quorum device."""
NODES_MOST = 128
"""Maximum number of nodes that can wait at a barrier. Equal to corosync's CPG_MEMBERS_MAX."""


class _Message(msgspec.Struct):
    """A message that a local program sends to the port `send`."""

    send: Annotated[int, msgspec.Meta(ge=1, le=PORT_MOST)]
    data: Annotated[bytes, msgspec.Meta(max_length=MESSAGE_MOST)]
    node: Annotated[int, msgspec.Meta(ge=1, lt=2**32)] | None = None


def parse_port_message(frame: Frame) -> _Message:
    """Validate a frame that has the key `send`, and return its message. Raises RequestRefused `bad-request`."""
    try:
        return msgspec.convert(frame, _Message)
    except (msgspec.ValidationError, UnicodeError) as error:
        raise RequestRefused("bad-request", replace_control_characters(f"send: {error}")) from None


def parse_name(args: Frame) -> str:
    """Return the argument `name`. Raises RequestRefused `bad-request`."""
    name = args.get("name")
    if not isinstance(name, str) or not name.isprintable() or not 0 < len(name.encode()) <= NAME_MOST:
        raise RequestRefused(
            "bad-request", f"name: expected one line of 1 to {NAME_MOST} bytes, found {format_for_error(name)}"
        )
    return name


def parse_port(args: Frame) -> int:
    """Return the argument `port`. Raises RequestRefused `bad-request`."""
    return parse_number(args, "port", 1, PORT_MOST)


def parse_barrier(args: Frame) -> tuple[str, int, float | None]:
    """Return a barrier's name, its number of nodes (0 means all members) and its timeout in seconds. Raises RequestRefused."""
    name = parse_name(args)
    count = 0 if args.get("count") is None else parse_number(args, "count", 1, NODES_MOST)
    limit_s = None if args.get("timeout_ms") is None else parse_number(args, "timeout_ms", 0, WHOLE_MOST) / 1000
    return name, count, limit_s


def parse_quorum_device(args: Frame) -> tuple[str, int | None]:
    """Return the name of the quorum device to register, and its votes if they are given. Raises RequestRefused."""
    return parse_name(args), None if args.get("votes") is None else parse_number(args, "votes", 1, 2**32 - 1)
