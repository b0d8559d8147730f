"""The limits of all arguments: a message, a file or a log line must be able to hold them. `fields` checks their types."""

import math
import re
from typing import Any

from corolistener.errors import RequestRefused
from corolistener.wire import redact

WHOLE_MOST = 2**53 - 1
"""The largest integer that JSON, ring messages and files can represent exactly."""
DEEP_MOST = 4
TEXT_MOST = 1024
"""Maximum length of a string argument in bytes. Arguments that contain a whole file are exempt."""
LIST_MOST = 1000
SHOWN_MOST = 60
NAME_MOST = 255
"""Maximum length of a VM's name in bytes, because hypervisors use the name as a file name."""
LONG = {("config-push", "text"), ("settings-change", "text")}
"""Arguments that hold a whole file. Their length is limited by the code that parses the file."""
NOT_TEXT = re.compile(r"[\x00\ud800-\udfff]")
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Matches what can control a terminal: C0 and C1 codes, line separators, overrides of the writing direction, and raw bytes."""

Frame = dict[str, Any]


def format_for_error(value: object) -> str:
    """Format a value for an error message. The result is one short, printable line."""
    text = redact.mask_message(repr(value))
    return text if len(text) <= SHOWN_MOST else f"{text[:SHOWN_MOST]}…"


def replace_control_characters(text: str) -> str:
    """Replace control characters, because text from a client must not be able to send control codes to a terminal."""
    return CONTROL.sub("?", text)


def validate_arguments(verb: str, args: Frame) -> None:
    """Validate a request's arguments. Raises RequestRefused `bad-request`.

    An argument is invalid if it is too large, too long, nested too deeply, or not valid Unicode.
    """
    for name, value in args.items():
        most = NAME_MOST if name in ("vm", "also") else TEXT_MOST
        try:
            if not name.isascii() or len(name) > SHOWN_MOST:
                raise ValueError("invalid argument name")
            _validate_value(value, math.inf if (verb, name) in LONG else most, 1)
        except ValueError as error:
            raise RequestRefused("bad-request", f"{verb}: {format_for_error(name)}: {error}") from None


def _validate_value(value: object, bytes_most: float, depth: int) -> None:
    if depth > DEEP_MOST:
        raise ValueError(f"lists are nested more than {DEEP_MOST} deep")
    match value:
        case dict() | list() if len(value) > LIST_MOST:
            raise ValueError(f"{len(value)} values; {LIST_MOST} at most")
        case dict() | list() | tuple():
            for each in value.items() if isinstance(value, dict) else value:
                _validate_value(each, bytes_most, depth + 1)
        case float():
            raise ValueError("not a whole number, or too large")
        case int() if abs(value) > WHOLE_MOST:
            raise ValueError(f"a number beyond {WHOLE_MOST}")
        case str() if NOT_TEXT.search(value):
            raise ValueError("the text contains a NUL character, or is not valid Unicode")
        case str() if (size := len(value.encode())) > bytes_most:
            raise ValueError(f"a text of {size} bytes; {bytes_most} at most")
