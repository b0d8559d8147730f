"""Writes ring.json: each ring message of a release as hex, with a value other than the default in every field."""

import dataclasses
import enum
import itertools
import json
import sys
import types
import typing
from pathlib import Path

from corolistener.wire import ring

NAMES = getattr(sys.modules.get("corolistener.wire.names"), "NAMES", {})
"""Early releases have no such table."""


def sample(kind, numbers):
    """Return a value of a type. All its numbers and texts differ, so that fields cannot be confused."""
    origin, inner = typing.get_origin(kind), typing.get_args(kind)
    if hasattr(kind, "__supertype__"):
        return sample(kind.__supertype__, numbers)
    if origin in (typing.Union, types.UnionType):
        return sample(inner[0], numbers)
    if origin in (tuple, frozenset):
        return origin(sample(each, numbers) for each in inner if each is not ...)
    if isinstance(shape := NAMES.get(kind), tuple):
        return shape.read(sample(shape.decoded, numbers))  # a `later`, in its stored form
    if dataclasses.is_dataclass(kind):
        hints = typing.get_type_hints(kind)
        made = {
            each.name: each.default is not True if hints[each.name] is bool else sample(hints[each.name], numbers)
            for each in dataclasses.fields(kind)
        }
        return kind(**made)
    if issubclass(kind, enum.Enum):
        return list(kind)[-1]
    number = next(numbers)
    return {int: number, str: f"t{number}", bytes: b"b%d" % number, bool: True}[kind]


def messages():
    known = sys.modules[ring.TYPES[1].__module__]
    forwarded = known.RequestForwarded
    for number, kind in ring.TYPES.items():
        yield f"{number} {kind.__name__}", sample(kind, itertools.count(2))
    for number, kind in ring.CHANGES.items():
        yield f"7.{number} {kind.__name__}", known.Proposed(1, sample(kind, itertools.count(2)))
    for number, kind in ring.REQUESTS.items():
        yield f"21.{number} {kind.__name__}", forwarded(1, sample(kind, itertools.count(2)), "root")


if __name__ == "__main__":
    found = {name: ring.encode(message).hex() for name, message in messages()}
    Path(sys.argv[1], "ring.json").write_text(json.dumps(found, indent=1) + "\n")
