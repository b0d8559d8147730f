"""The keys that describe one machine, and are never copied from another."""

from pathlib import Path

from corolistener.errors import ConfigError
from corolistener.host import text_files
from corolistener.settings import toml_text

KEYS = ("mirror_group", "enabled")


def merge_own_values(own: Path, copied: bytes) -> bytes:
    """Return another node's file with the values of the file `own`. Without `copied`, the own file stays anyway.

    Raises ConfigError if a file is not UTF-8, because its values would be lost.
    """
    if not copied:
        return copied
    try:
        ours = _machine_key_values(text_files.decode(own.read_bytes(), str(own))) or {}
    except OSError:
        ours = {}
    text = text_files.decode(copied, "the other node's settings")
    if _machine_key_values(text) in (None, ours):
        return copied
    from corolistener.settings import editing

    return editing.with_values(text, {f"vms.{key}": ours.get(key) for key in KEYS}).encode() or b"\n"


def _machine_key_values(text: str) -> dict[str, object] | None:
    """Return the values of KEYS in a settings file, or None if its text is not valid."""
    try:
        table = toml_text.parse(text, "the settings").get("vms", {})
    except ConfigError:
        return None
    if not isinstance(table, dict):
        return None
    return {key: table[key] for key in KEYS if key in table}
