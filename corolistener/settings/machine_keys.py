"""The keys that describe one machine, and are never copied from another."""

import tomllib
from pathlib import Path

from corolistener.errors import ConfigError
from corolistener.host import text_files

KEYS = ("mirror_group", "enabled")


def kept(own: Path, copied: bytes) -> bytes:
    """Return another node's file with the values of the file `own`. Without `copied`, the own file stays anyway."""
    try:
        ours = _values(own.read_bytes()) or {}
    except OSError:
        ours = {}
    if not copied or _values(copied) in (None, ours):
        return copied
    from corolistener.settings import editing

    return editing.with_values(_text(copied), {f"vms.{key}": ours.get(key) for key in KEYS}).encode() or b"\n"


def _text(data: bytes) -> str:
    return text_files.decode(data, "the settings")


def _values(text: bytes) -> dict[str, object] | None:
    """Return None for a text that is not valid."""
    try:
        table = tomllib.loads(_text(text)).get("vms", {})
    except (ValueError, ConfigError):
        return None
    if not isinstance(table, dict):
        return None
    return {key: table[key] for key in KEYS if key in table}
