"""The keys that describe one machine, and are never copied from another."""

import tomllib
from pathlib import Path

from corolistener.errors import ConfigError
from corolistener.host import text_files

KEYS = ("mirror_group", "enabled")


def merge_own_values(own: Path, copied: bytes) -> bytes:
    """Return another node's file with the values of the file `own`. Without `copied`, the own file stays anyway."""
    try:
        ours = _machine_key_values(own.read_bytes()) or {}
    except OSError:
        ours = {}
    if not copied or _machine_key_values(copied) in (None, ours):
        return copied
    from corolistener.settings import editing

    return editing.with_values(_decode_settings(copied), {f"vms.{key}": ours.get(key) for key in KEYS}).encode() or b"\n"


def _decode_settings(data: bytes) -> str:
    return text_files.decode(data, "the settings")


def _machine_key_values(text: bytes) -> dict[str, object] | None:
    """Return the values of KEYS in a settings file, or None if its text is not valid."""
    try:
        table = tomllib.loads(_decode_settings(text)).get("vms", {})
    except (ValueError, ConfigError):
        return None
    if not isinstance(table, dict):
        return None
    return {key: table[key] for key in KEYS if key in table}
