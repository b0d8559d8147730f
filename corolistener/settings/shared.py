"""The text of the shared settings: its first lines name the version, and the rest is TOML like a node's own file.

The first lines also have a random salt. So the checksum, which the ledger and the journals have, does not help to guess a
password.

Releases from 0.4.0 to 0.7.0 have stored some keys behind MARK, as comments for their predecessors. These keys still count.
"""

import hashlib
import re
import secrets
import time
from dataclasses import dataclass

from corolistener.core.model.config import NO_SETTINGS, ConfigId
from corolistener.errors import ConfigError
from corolistener.host import text_files, trust
from corolistener.wire.pull import SETTINGS_MOST

NAME = "shared settings"
"""Stands for the path in messages about a text that is not installed."""
HEAD = re.compile(rb"# corolistener: version (\d{1,15}) of the shared settings, ([^\n]*)\n# [^\n]* Salt: [0-9a-f]+\n")
MOST = SETTINGS_MOST - 1024
"""Maximum size in bytes, without the first lines."""
MARK = b"#0.4.0: "
NEWER_KEY = (
    rb"(?=[ \t]*(?:\w+\.)?(?:isolation_watchdog_ms|self_check_s|hold_s|shutdown_timeout_s|mirrors|mirror_network"
    rb"|mirror_verify_days|resync_bandwidth_mib)[ \t]*=)"
)


@dataclass(frozen=True, slots=True)
class Inherited:
    """What a node has taken from the shared settings at `path`.

    - `keys`: the keys whose values come from there.
    - `overridden`: the keys for which the node's own file has another value.
    - `agents`: how many of the fence agents, at the end of the list, come from there.
    """

    path: str = ""
    id: ConfigId = NO_SETTINGS
    keys: tuple[str, ...] = ()
    overridden: tuple[str, ...] = ()
    agents: int = 0


def read_installed(path: str) -> bytes:
    """Return the installed text, or b"" if there is no such file. Raises ConfigError, OSError."""
    try:
        return trust.read_trusted(path, SETTINGS_MOST)
    except (FileNotFoundError, NotADirectoryError):
        return b""


def version_and_checksum(text: bytes) -> ConfigId:
    """Return the version and the checksum. A text without the first lines has version 0."""
    head = HEAD.match(text)
    return ConfigId(int(head[1]) if head else 0, hashlib.sha256(text).hexdigest()) if text else NO_SETTINGS


def origin_of(text: bytes) -> str:
    """Return when and where this version was made; "" if that is unknown."""
    return head[2].decode(errors="replace") if (head := HEAD.match(text)) else ""


def uncomment_newer_keys(text: bytes) -> bytes:
    """Return the text without the marks of earlier releases."""
    return re.sub(rb"(?m)^" + re.escape(MARK) + NEWER_KEY, b"", text)


def toml_body(text: bytes, path: str = NAME) -> str:
    """Return the text without its first lines. Raises ConfigError."""
    text = uncomment_newer_keys(text)
    return text_files.decode(text[head.end() :] if (head := HEAD.match(text)) else text, path)


def add_version_header(toml: str, version: int, by: str) -> bytes:
    """Return the text of a new version. Raises ConfigError if it is too long."""
    if len(encoded := toml.encode()) > MOST:
        raise ConfigError(NAME, 0, f"{len(encoded)} bytes are too many: at most {MOST}")
    head = f"# corolistener: version {version} of the shared settings, {time.strftime('%Y-%m-%d %H:%M:%S %z')}, from {by}\n"
    return f"{head}# Change them only with `corolistener settings`. Salt: {secrets.token_hex(16)}\n".encode() + encoded
