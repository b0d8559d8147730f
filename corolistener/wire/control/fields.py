"""Converts the arguments of a request into a Struct, and has the types of fields that several verbs share.

The limits of `arguments.validate_arguments` are checked before. Unknown arguments are ignored, because a client may be newer.
"""

from collections.abc import Collection
from typing import Annotated, TypeVar

import msgspec
from msgspec import Meta, Struct

from corolistener.errors import RequestRefused
from corolistener.ids import NodeId, VmName
from corolistener.wire import redact
from corolistener.wire.control.arguments import TEXT_MOST, Frame, format_for_error, replace_control_characters

S = TypeVar("S", bound=Struct)
NodeNumber = Annotated[NodeId, Meta(ge=1, lt=2**32)]
Vm = Annotated[VmName, Meta(min_length=1)]
MESSAGE_MOST = 120


def parse_args(args: Frame, kind: type[S]) -> S:
    """Return the arguments as a `kind`. Raises RequestRefused `bad-request`, with one line that names the argument."""
    try:
        return msgspec.convert(args, kind)
    except (msgspec.ValidationError, UnicodeError) as error:
        why, _, place = str(error).partition(" - at `$.")
        text = replace_control_characters(redact.mask_message(f"{place.rstrip('`')}: {why}" if place else why))
        raise RequestRefused("bad-request", f"{text[:MESSAGE_MOST]}; see corolistener-json(7)") from None


def require(valid: object, name: str, expected: str, found: object) -> None:
    """Check a rule that the type of a field cannot state. Raises RequestRefused `bad-request` unless `valid` is true."""
    if not valid:
        raise RequestRefused("bad-request", f"{name}: expected {expected}, found {format_for_error(found)}")


def require_choice(name: str, found: str, choices: Collection[str]) -> None:
    require(found in choices, name, f"one of {', '.join(choices)}", found)


def require_line(name: str, found: str | None, most: int = TEXT_MOST) -> None:
    """Check an optional text: it must be printable, and have at most `most` bytes."""
    is_line = found is None or (found.isprintable() and len(found.encode()) <= most)
    require(is_line, name, f"one line of at most {most} bytes", found)
