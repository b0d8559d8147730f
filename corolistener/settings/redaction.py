"""Knows which settings are secret, and turns settings into text without them."""

import json
import re
from collections.abc import Mapping
from enum import Enum
from typing import Any

from corolistener.settings import types as kinds
from corolistener.settings.schema import TABLES
from corolistener.settings.types import Kind, key_types_of
from corolistener.wire.redact import MASK

AGENTS = "fencing.agent"
PLAIN_OPTION = re.compile(r"ip|ipaddr|ipport|port|plug|username|login|lanplus|method|ssl|ssl_\w+|\w+_timeout|\w+_wait|delay")
"""The options of fence agents that are shown. Any other option may be a password."""
SECRET_OPTION = re.compile(r"(?!.*(?:_script|_file|_path)$).*(?:pass|pwd|secret|token|key|community|credential)")
"""The options of fence agents that are refused as arguments of a command."""


def has_password(text: str) -> bool:
    """Return whether the text is a URL with a password, or has the form USER:PASSWORD@HOST."""
    login = text.rpartition("@")[0]
    user, colon, _ = login.partition("://")[2 if "://" in login else 0].partition(":")
    return bool(colon) and "/" not in user


def kinds_by_key() -> dict[str, Kind]:
    """Return the type of every setting, by its name `table.key`."""
    return {f"{table}.{key}": kind for table, cls in TABLES.items() for key, kind in key_types_of(cls).items()}


def is_secret(kind: Kind | None) -> bool:
    """Return whether a valid value must not be shown. An unknown key may be anything. A valid STORE has no password."""
    return kind is None or (kind.secret and kind is not kinds.STORE)


def is_secret_option(name: str, value: str) -> bool:
    """Return whether this option of a fence agent is, or contains, a password."""
    return bool(SECRET_OPTION.match(name.lower().replace("-", "_")) or has_password(value))


def flatten_tables(tables: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of a parsed settings text by `table.key`, without the fence agents."""
    found = {f"{table}.{key}": value for table, values in tables.items() for key, value in values.items()}
    return {name: value for name, value in found.items() if name != AGENTS}


def fence_agents_in(tables: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the fence agents of a parsed settings text."""
    return list(tables.get("fencing", {}).get("agent", ()))


def mask_secrets(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values, by `table.key`, with MASK in place of each secret."""
    known = kinds_by_key()
    return {name: MASK if is_secret(known.get(name)) or has_password(str(each)) else each for name, each in values.items()}


def mask_agent_options(options: Mapping[str, object]) -> dict[str, str]:
    """Return the options of a fence agent as text, with MASK for those that may be secret."""
    texts = {name: value if isinstance(value, str) else format_toml_value(value) for name, value in options.items()}
    shown = {name for name, text in texts.items() if PLAIN_OPTION.fullmatch(name) and not is_secret_option(name, text)}
    return {name: text if name in shown else MASK for name, text in texts.items()}


def format_toml_value(value: object) -> str:
    """Return a value as it is written in the settings. MASK has no quotes, so that a copy of it is not valid."""
    return MASK if value is MASK else json.dumps(value, ensure_ascii=False, default=lambda each: each.value)


def format_unquoted(value: object) -> str:
    """Return a value without quotes around a single text."""
    if isinstance(value, Enum):
        return str(value.value)
    if isinstance(value, str):
        return value
    return format_toml_value(value)


def format_agent_line(agent: Mapping[str, Any]) -> str:
    """Describe a fence agent of a parsed settings text in one line."""
    words = [f"{key} = {format_toml_value(value)}" for key, value in agent.items() if key != "options"]
    options = ", ".join(
        f"{name} = {format_toml_value(text)}" for name, text in mask_agent_options(agent.get("options", {})).items()
    )
    return f"{AGENTS}: " + ", ".join([*words, *([f"options = {{ {options} }}"] if options else [])])
