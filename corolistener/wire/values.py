"""Encodes the core's values and state as JSON for journals, and decodes them. Each value carries the name of its type.

Packed data can be read and shown whichever release wrote it. Only `unpack` needs the names of this release, and looks them up
only among the core's own types.
"""

import base64
import dataclasses
import importlib
import json
import pkgutil
from collections.abc import Callable, Iterator
from enum import Enum
from functools import cache
from types import ModuleType
from typing import Any

from corolistener import core
from corolistener.core.model import databases
from corolistener.core.model.databases import Lineage, Server
from corolistener.core.model.rows import Placed, RowLater
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import VmLater
from corolistener.errors import ConfigError
from corolistener.wire import later, redact

DEPTH_MOST = 64
_LATER: dict[type, Callable[[Any], object]] = {Vm: later.OF_VM.decode, Placed: later.OF_ROW.decode}
"""The types whose `later` is packed in its stored form, which has no name of a type."""


@cache
def _core_types_by_name() -> dict[str, type]:
    """Return the core's data types by name. The names are unique (tests/unit/wire/test_values.py)."""
    found: dict[str, type] = {}
    for module in import_core_modules():
        for name, value in vars(module).items():
            if isinstance(value, type) and (dataclasses.is_dataclass(value) or issubclass(value, Enum)):
                found[name] = value
    return found


def import_core_modules() -> Iterator[ModuleType]:
    """Yield every module of the core."""
    for each in pkgutil.walk_packages(core.__path__, f"{core.__name__}."):
        yield importlib.import_module(each.name)


def pack(value: Any, brief: bool = False) -> Any:
    """Convert any value of the core to plain JSON data. Raises TypeError for other values.

    If `brief` is True, fields with default values are omitted. Such data can be shown, but not unpacked.
    """
    match value:
        case Enum():
            return {"!": type(value).__name__, "v": value.value}
        case None | bool() | int() | str():
            return value
        case bytes():
            return {"!": "bytes", "v": base64.b64encode(value).decode()}
        case Server() | Lineage():
            return {"!": type(value).__name__, "v": databases.dumps(value)}
        case tuple():
            return [pack(each, brief) for each in value]
        case list():
            return {"!": "list", "v": [pack(each, brief) for each in value]}
        case set() | frozenset():
            return {"!": type(value).__name__, "v": [pack(each, brief) for each in sorted(value)]}
        case dict():
            return {"!": "dict", "v": [[pack(key, brief), pack(each, brief)] for key, each in value.items()]}
        case _:
            return _pack_dataclass(value, brief)


def _pack_dataclass(value: Any, brief: bool) -> Any:
    if isinstance(value, VmLater | RowLater):
        return pack(later.to_stored_pairs(value))
    if not dataclasses.is_dataclass(value) or isinstance(value, type):
        raise TypeError(f"{type(value).__name__} is not a value of the core")
    fields = ((field, getattr(value, field.name)) for field in dataclasses.fields(value))
    packed = {field.name: pack(each, brief) for field, each in fields if not brief or each != field.default}
    return {"!": type(value).__name__, **packed}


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
        case "Server":
            return databases.loads(data["v"], Server())
        case "Lineage":
            return databases.loads(data["v"], Lineage())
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
    found = _core_types_by_name().get(name) if isinstance(name, str) else None
    if found is None:
        raise ValueError(f"{name!r} is not a type of the core")
    if issubclass(found, Enum):
        return found(data["v"])
    return _unpack_dataclass(found, data)


def _unpack_dataclass(found: type[Any], data: dict[str, Any]) -> Any:
    if other := data.keys() ^ {"!", *(field.name for field in dataclasses.fields(found))}:
        raise ValueError(f"{found.__name__} has other fields: {', '.join(sorted(other))}")  # a default would be a guess
    values = {key: unpack(each) for key, each in data.items() if key != "!"}
    if found in _LATER:
        values["later"] = _LATER[found](values["later"])
    return found(**values)


def dump_line(value: Any, secrets: bool = True) -> str:
    """Encode a value as one line of JSON. If `secrets` is False, secrets are masked by wire.redact."""
    data = pack(value)
    return json.dumps(data if secrets else redact.mask_packed_value(data), separators=(",", ":"))


def load_line(text: str, path: str, line: int) -> Any:
    """Return the packed value in one line of a journal. Its names need not exist in this version of the core.

    Raises ConfigError with the file name and the line number.
    """
    try:
        data = json.loads(text)
        _validate_depth_and_bytes(data, DEPTH_MOST)
    except RecursionError:
        raise ConfigError(path, line, f"not a line of a journal: nested more than {DEPTH_MOST} levels deep") from None
    except (ValueError, TypeError) as error:
        raise ConfigError(path, line, f"not a line of a journal: {error}", redact.mask_text(text[:60])) from None
    return data


def _validate_depth_and_bytes(data: Any, depth: int) -> None:
    if not depth:
        raise RecursionError
    if isinstance(data, dict) and data.get("!") == "bytes":
        base64.b64decode(data.get("v", 0))
    if not isinstance(data, dict | list):
        return
    for each in data.values() if isinstance(data, dict) else data:
        if isinstance(each, (dict, list)):
            _validate_depth_and_bytes(each, depth - 1)
