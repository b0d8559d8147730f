"""Reads the shared settings of this node, and asks the daemon to change them on all nodes."""

import getpass
import os
import sys
import time
from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from corolistener.answers.changes import SharedSettings
from corolistener.cli.common import session
from corolistener.cli.common.parser import complain
from corolistener.core.model.config import ConfigId
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import text_files
from corolistener.settings import schema, shared, toml_text
from corolistener.settings.shared_store import SharedStore
from corolistener.text import settings_text

AGAIN_S = 0.25
TRIES = 40
SECRET_MOST = 4096


class Version(NamedTuple):
    """A valid text of shared settings, without its first lines."""

    id: ConfigId
    origin: str
    text: str
    tables: dict[str, Any]


def parse_version(data: bytes, path: str) -> Version:
    """Check a text of shared settings by itself. Raises ConfigError."""
    for problem in schema.read_shared_alone(data, path).problems:
        raise problem
    text = shared.toml_body(data, path)
    return Version(shared.version_and_checksum(data), shared.origin_of(data), text, toml_text.parse(text, path))


def read_version(config: str | None, version: int | None = None) -> Version:
    """Return the version that this node uses, or an earlier version. Raises ConfigError, RequestRefused."""
    store = SharedStore(session.load_settings(config))
    try:
        data = store.read_installed() if version is None else store.read_version(version)
        if version and not data:
            kept = ", ".join(map(str, store.kept_versions())) or "no version"
            raise RequestRefused("nothing-kept", f"version {version} is not kept on this node, which has {kept}")
    except OSError as error:
        why = "only root may read the shared settings" if isinstance(error, PermissionError) else error.strerror
        raise ConfigError(str(error.filename or store.path), 0, why or str(error)) from None
    return parse_version(data, str(store.path))


def apply_edit(config: str | None, edited: Callable[[Version], str], keys: Collection[str]) -> None:
    """Apply `edited` to the settings in force, and print the result for these keys. Start again after a concurrent change."""
    for left in reversed(range(TRIES)):
        base = read_version(config)
        try:
            return submit_text(config, edited(base), base, keys)
        except RequestRefused as refused:
            if refused.code != "conflict":
                raise
            if not left:
                why = f"{refused.why}: `corolistener settings show` says why this node lacks it"
                raise RequestRefused("conflict", why) from None
        time.sleep(AGAIN_S)
    return None


def submit_text(config: str | None, text: str, base: Version | None, keys: Collection[str] | None = None) -> None:
    """Replace the shared settings, if `base` is None or still in force, and print the result. Raises RequestRefused."""
    state: SharedSettings = session.request(config, "settings-status", {})
    if base is not None and text == base.text and state["version"] == base.id.version:
        print(f"nothing to change: the shared settings stay at version {state['version']}")
    else:
        changed: SharedSettings = session.request(config, "settings-change", {"text": text, "base": base and base.id.sha256})
        state = changed
        users = sum(bool(node["current"]) for node in state["nodes"])
        print(f"version {state['version']} of the shared settings is in force on {users} of {len(state['nodes'])} nodes")
    sys.stdout.flush()
    for _, line in settings_text.node_remarks(state, own_settings_path(config), keys):
        complain(line)


def own_settings_path(config: str | None) -> str:
    """Return the path of the node's own settings file."""
    return os.path.abspath(config or schema.PATH)


def read_indirect_value(name: str, given: str) -> str | None:
    """Return the value for which `-` (a prompt, or a line of stdin) or `@FILE` stands. Return None for any other argument."""
    if given.startswith("@"):
        data = text_files.read(given[1:], SECRET_MOST, "one value")
        text = "\n".join(line for line in text_files.decode(data, given[1:]).split("\n") if line.strip())
    elif given == "-":
        text = _read_secret(name)
    else:
        return None
    if not text or not text.isprintable():
        where = "on standard input" if given == "-" else "in the file"
        raise RequestRefused("bad-request", f"{name}: expected one line of text {where}")
    return text


def _read_secret(name: str) -> str:
    try:
        line = getpass.getpass(f"{name}: ") if sys.stdin.isatty() else sys.stdin.readline(SECRET_MOST + 1)
    except (EOFError, UnicodeDecodeError):
        return ""
    if len(line) > SECRET_MOST:
        raise RequestRefused("bad-request", f"{name}: longer than {SECRET_MOST} characters")
    return line.removeprefix("\ufeff").rstrip("\r\n")


def exposed_secret_error(name: str) -> RequestRefused:
    """Return the error for a secret that was given as an argument."""
    return RequestRefused("bad-request", f"{name} is secret, and other users can see arguments: give {name}=- or {name}=@FILE")
