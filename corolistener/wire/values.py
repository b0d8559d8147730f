"""Encodes the core's values and state as JSON for journals, and decodes them. Each value carries the name of its type.

Use this module only for files that this program has written. Type names are looked up only among the core's own types.
"""

import base64
import dataclasses
import importlib
import json
import pkgutil
from collections.abc import Iterator
from enum import Enum
from functools import cache
from types import ModuleType
from typing import Any

from corolistener import core
from corolistener.errors import ConfigError
from corolistener.wire import redact


@cache
def _types() -> dict[str, type]:
    """Return the core's data types by name. The names are unique (tests/wire/test_values.py)."""
    found: dict[str, type] = {}
    for module in modules():
        for name, value in vars(module).items():
            if isinstance(value, type) and (dataclasses.is_dataclass(value) or issubclass(value, Enum)):
                found[name] = value
    return found


def modules() -> Iterator[ModuleType]:
    """Yield every module of the core."""
    for each in pkgutil.walk_packages(core.__path__, f"{core.__name__}."):
        yield importlib.import_module(each.name)


def pack(value: Any) -> Any:
    """Convert any value of the core to plain JSON data. Raises TypeError for other values."""
    match value:
        case Enum():
            return {"!": type(value).__name__, "v": value.value}
        case None | bool() | int() | str():
            return value
        case bytes():
            return {"!": "bytes", "v": base64.b64encode(value).decode()}
        case tuple():
            return [pack(each) for each in value]
        case list():
            return {"!": "list", "v": [pack(each) for each in value]}
        case set() | frozenset():
            return {"!": type(value).__name__, "v": [pack(each) for each in sorted(value)]}
        case dict():
            return {"!": "dict", "v": [[pack(key), pack(each)] for key, each in value.items()]}
        case _:
            pass
    if not dataclasses.is_dataclass(value) or isinstance(value, type):
        raise TypeError(f"{type(value).__name__} is not a value of the core")
    fields = {field.name: pack(getattr(value, field.name)) for field in dataclasses.fields(value)}
    return {"!": type(value).__name__, **fields}


def unpack(data: Any) -> Any:
    """Decode a value from the output of `pack`. Raises ValueError for any other input."""
    if isinstance(data, list):
        return tuple(map(unpack, data))
    if not isinstance(data, dict):
        return data
    name = data.get("!")
    match name:
        case "bytes":
            return base64.b64decode(data["v"])
        case "list":
            return list(map(unpack, data["v"]))
        case "set":
            return set(map(unpack, data["v"]))
        case "frozenset":
            return frozenset(map(unpack, data["v"]))
        case "dict":
            return {unpack(key): unpack(each) for key, each in data["v"]}
        case _:
            pass
    found = _types().get(name) if isinstance(name, str) else None
    if found is None:
        raise ValueError(f"{name!r} is not a type of the core")
    if issubclass(found, Enum):
        return found(data["v"])
    return found(**{key: unpack(each) for key, each in data.items() if key != "!"})


def dump_line(value: Any, secrets: bool = True) -> str:
    """Encode a value as one line of JSON. If `secrets` is False, secrets are masked by wire.redact."""
    data = pack(value)
    return json.dumps(data if secrets else redact.packed(data), separators=(",", ":"))


def load_line(text: str, path: str, line: int) -> Any:
    """Decode the value in one line of a journal. Raises ConfigError with the file name and the line number."""
    try:
        return unpack(json.loads(text))
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        raise ConfigError(path, line, f"not a line of a journal: {error}", text[:60]) from None
