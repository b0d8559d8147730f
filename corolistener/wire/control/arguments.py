"""Validates incoming requests, and rejects arguments that cannot be represented in a message, a file or a log line."""

import re
from collections.abc import Iterator
from typing import Any

from corolistener.errors import RequestRefused
from corolistener.ids import NodeId
from corolistener.wire import redact

WHOLE_MOST = 2**53 - 1
"""The largest integer that JSON, ring messages and files can represent exactly."""
DEEP_MOST = 4
TEXT_MOST = 1024
"""Maximum length of a string argument in bytes. Arguments that contain a whole file are exempt."""
LIST_MOST = 1000
SHOWN_MOST = 60
LONG = {("config-push", "text"), ("settings-change", "text")}
"""Arguments that hold a whole file. Their length is limited by the code that parses the file."""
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
        try:
            _validate_name(name)
            for each in _walk_leaves(value, 1):
                _validate_leaf(each, (verb, name) in LONG)
        except ValueError as error:
            raise RequestRefused("bad-request", f"{verb}: {format_for_error(name)}: {error}") from None


def _validate_name(name: str) -> None:
    if not name.isascii() or len(name) > SHOWN_MOST:
        raise ValueError("invalid argument name")


def _walk_leaves(value: object, depth: int) -> Iterator[object]:
    if depth > DEEP_MOST:
        raise ValueError(f"lists are nested more than {DEEP_MOST} deep")
    if isinstance(value, dict | list):
        if len(value) > LIST_MOST:
            raise ValueError(f"{len(value)} values; {LIST_MOST} at most")
        for each in value.items() if isinstance(value, dict) else value:
            yield from _walk_leaves(list(each) if isinstance(each, tuple) else each, depth + 1)
    else:
        yield value


def _validate_leaf(value: object, long: bool) -> None:
    if isinstance(value, float):
        raise ValueError("not a whole number, or too large")
    if isinstance(value, int) and not -WHOLE_MOST <= value <= WHOLE_MOST:
        raise ValueError(f"a number beyond {WHOLE_MOST}")
    if isinstance(value, str):
        try:
            size = len(value.encode())
        except UnicodeEncodeError:
            raise ValueError("the text is not valid Unicode") from None
        if "\0" in value:
            raise ValueError("the text contains a NUL character")
        if size > TEXT_MOST and not long:
            raise ValueError(f"a text of {size} bytes; {TEXT_MOST} at most")


def parse_node_id(args: Frame, key: str, optional: bool = False) -> NodeId:
    """Return the argument `key` as a node id, or 0 if the argument is `optional` and missing. Raises RequestRefused."""
    value = args.get(key)
    if value is None and optional:
        return NodeId(0)
    if type(value) is not int or not 0 < value < 2**32:
        raise RequestRefused("bad-request", f"{key}: expected the id of a node, found {format_for_error(value)}")
    return NodeId(value)


def parse_node_ids(args: Frame, key: str) -> tuple[NodeId, ...]:
    """Return the list argument `key` as a tuple of node ids. Raises RequestRefused."""
    value = args.get(key)
    if not isinstance(value, list):
        raise RequestRefused("bad-request", f"{key}: expected a list of node ids, found {format_for_error(value)}")
    return tuple(parse_node_id({key: each}, key) for each in value)


def parse_bool(args: Frame, key: str, default: bool | None = None) -> bool:
    """Return a boolean argument. Raises RequestRefused."""
    value = args.get(key, default)
    if not isinstance(value, bool):
        raise RequestRefused("bad-request", f"{key}: expected true or false, found {format_for_error(value)}")
    return value


def parse_number(args: Frame, name: str, least: int, most: int) -> int:
    """Return an argument that is a whole number. Raises RequestRefused `bad-request`."""
    value = args.get(name)
    if type(value) is not int or not least <= value <= most:
        raise RequestRefused(
            "bad-request", f"{name}: expected a whole number from {least} to {most}, found {format_for_error(value)}"
        )
    return value


def parse_choice(args: Frame, key: str, choices: list[str]) -> str:
    """Return an argument that must be one of `choices`. Raises RequestRefused `bad-request`."""
    value = args.get(key)
    if not isinstance(value, str) or value not in choices:
        raise RequestRefused("bad-request", f"{key}: one of {', '.join(choices)}, not {format_for_error(value)}")
    return value


def parse_line(args: Frame, key: str) -> str:
    """Return a text argument without control characters. Raises RequestRefused `bad-request`."""
    value = args.get(key)
    if not isinstance(value, str):
        raise RequestRefused("bad-request", f"{key}: expected a text, found {format_for_error(value)}")
    return replace_control_characters(value)
