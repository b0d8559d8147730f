"""Finds the value of a setting that a typed text means: `10s` is 10000 for a key that ends in `_ms`.

Only plain values are stored, because nodes of earlier releases read the same shared settings.
"""

import contextlib
import ipaddress
import os
import tomllib
from collections.abc import Iterator

from corolistener.settings import types as kinds
from corolistener.settings import words
from corolistener.settings.types import Kind

UNITS = ("ms", "s", "days")
"""The last word of a key that is a duration."""
FLAGS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
NEVER = (words.NONE, "never", "off")


def parse_typed_value(key: str, kind: Kind, text: str) -> object | None:
    """Return the first reading of the text that is valid for the key, or None."""
    for value in _values_for_none(kind) if words.means_no_value(text) else _candidate_values(key, kind, text):
        with contextlib.suppress(ValueError, OverflowError):
            kind.accept(value)
            return value
    return None


def _values_for_none(kind: Kind) -> Iterator[object]:
    """Yield the values by which a type expresses `none`. A type of names accepts any word, so its description decides."""
    yield from (word for word in (words.NONE, "off") if f"'{word}'" in kind.expected.replace('"', "'"))
    yield 0 if kind is kinds.TIMEOUT_OR_NEVER else []


def _candidate_values(key: str, kind: Kind, text: str) -> Iterator[object]:
    with contextlib.suppress(ValueError, RecursionError):
        yield tomllib.loads(f"value = {text}")["value"] if text.isprintable() else None
    if kind is kinds.COMMAND and " " in text and not os.path.exists(text):
        yield text.split()
    yield text
    yield FLAGS.get(text.lower())
    if kind is kinds.NETWORK and "%" not in text:
        with contextlib.suppress(ValueError):
            yield str(ipaddress.ip_network(text, strict=False))  # `ip address` shows 10.1.0.1/24
    if kind is kinds.TIMEOUT_OR_NEVER and text.lower() in NEVER:
        yield 0
    with contextlib.suppress(ValueError):
        if kind is kinds.LAG and not text.endswith("M"):
            yield f"{words.parse_duration(text, 's', '')}s"
        elif (unit := key.rpartition("_")[2]) in UNITS:
            number = words.parse_duration(text, unit)
            yield int(number) if number.denominator == 1 else float(number)
    with contextlib.suppress(ValueError):
        yield kinds.parse_storage_list(text) if kind is kinds.STORAGES else words.parse_list(text)
