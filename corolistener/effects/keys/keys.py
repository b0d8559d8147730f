"""Reads, creates and installs the secret key that all nodes share.

The shared key is corolistener's own key (`corolistener config keygen`) if that file exists, otherwise corosync's authkey. If
corosync encrypts its traffic, every node already has the same authkey. Both files contain raw bytes. A key that other users can
read or replace is refused. All functions block.

During a rotation (effects/keys/rotation), the new key is also in FILE.next, and the old key in FILE.previous. Both keys are
valid until the rotation ends.
"""

import contextlib
import os
import secrets
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

from corolistener.errors import ConfigError, EffectError, RequestRefused
from corolistener.host import files, trust
from corolistener.wire.pull import KEY_MOST, Key

OWN_KEY = Path("/etc/corolistener/key")
AUTHKEY = Path("/etc/corosync/authkey")
KEY_PATHS = (OWN_KEY, AUTHKEY)
"""The possible paths of the shared key. The first existing file is used."""
KEY_BYTES = {"key": 32, "authkey": 256}
"""Size of a new key in bytes. corosync requires an authkey of at least 128 bytes."""
KEY_LEAST = 16
"""Minimum size of a key in bytes. A shorter key could be guessed."""
MODES = {"key": 0o600, "authkey": 0o400}


def load_keys(paths: Sequence[Path] = KEY_PATHS) -> tuple[Key, ...]:
    """Return all existing keys, the key in use first. Raises ConfigError if no key exists, or if a key is invalid or accessible
    to other users."""
    found = tuple(Key(key_role(path), key) for path in paths if (key := _read_checked_key(path)) is not None)
    if not found:
        others = "".join(f", nor {path}" for path in paths[1:])
        why = f"there is no shared key{others}: make one with `corolistener config keygen` and copy it to every node"
        raise ConfigError(str(paths[0]), 0, why)
    return found


def load_key(paths: Sequence[Path] = KEY_PATHS) -> bytes:
    """Return the shared key that is in use. Raises ConfigError as `load_keys` does."""
    return load_keys(paths)[0].secret


def generate_key(path: Path = OWN_KEY, force: bool = False) -> None:
    """Create a new key, readable only by its owner. Raises RequestRefused (exists), EffectError.

    `force` replaces the existing key. After that, `config pull` fails between nodes that have different keys.
    """
    try:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        _write_key_file(path, secrets.token_bytes(KEY_BYTES[key_role(path)]), MODES[key_role(path)], replace=force)
    except FileExistsError:
        mend = "`corolistener config keygen --rotate` gives all nodes a new one"
        raise RequestRefused("exists", f"{path}: there is a key already, and it is kept; {mend}") from None
    except OSError as error:
        raise EffectError("keygen", files.describe_error(error, path)) from None


def install_keys(keys: Sequence[Key], paths: Sequence[Path] = KEY_PATHS) -> tuple[Path, ...]:
    """Install the cluster's keys on this node. A different key that is already there is kept as `.old`.

    Returns the paths written. Raises EffectError.
    """
    places = {key_role(path): path for path in paths}
    wanted = [(places[key.name], key) for key in keys if key.name in places]
    for path, _ in wanted:
        retire_other_keys(path)  # remove leftover keys, in case this machine left a cluster during a key rotation
    with _translate_os_errors(paths[0]):
        return tuple(path for path, key in wanted if _install_if_different(path, key))


def next_key_path(path: Path) -> Path:
    """Return the path of the new key during a rotation."""
    return path.with_name(f"{path.name}.next")


def _previous_key_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.previous")


def read_offered_key(path: Path) -> bytes | None:
    """The new key of an unfinished rotation, or None. Raises ConfigError."""
    return _read_checked_key(next_key_path(path))


def is_rotating(paths: Sequence[Path]) -> bool:
    """Whether a key rotation is in progress on this node."""
    return any(next_key_path(path).exists() for path in paths)


def read_valid_keys(paths: Sequence[Path]) -> tuple[bytes, ...]:
    """Return the valid keys: the key in use, and during a rotation also the new or previous key. Raises ConfigError."""
    used = load_key(paths)
    path = next(each for each in paths if each.exists())
    others = (read_offered_key(path), _read_checked_key(_previous_key_path(path))) if is_rotating([path]) else ()
    return (used, *(each for each in others if each is not None and each != used))


def make_replacement_keys(paths: Sequence[Path]) -> tuple[Key, ...]:
    """Return a replacement for each existing key, for a key rotation. Raises ConfigError.

    If a rotation is unfinished, its new key is reused. Otherwise the new key is random.
    """
    load_keys(paths)
    present = [path for path in paths if path.exists()]
    return tuple(
        Key(key_role(path), read_offered_key(path) or secrets.token_bytes(KEY_BYTES[key_role(path)])) for path in present
    )


def offer_new_key(path: Path, key: Key) -> None:
    """Store a new key as FILE.next, so that it is accepted in addition to the key at `path`. Raises EffectError."""
    with _translate_os_errors(path):
        _write_key_file(next_key_path(path), key.secret, MODES[key.name], replace=True)


def switch_to_new_key(path: Path, key: Key) -> None:
    """Switch to the new key that `offer_new_key` has stored. The old key stays valid. Raises ConfigError or EffectError."""
    if (old := load_key([path])) != key.secret:
        with _translate_os_errors(path):
            _write_key_file(_previous_key_path(path), old, MODES[key.name], replace=True)
            _write_key_file(path, key.secret, MODES[key.name], replace=True)


def retire_other_keys(path: Path) -> None:
    """Finish a rotation: remove all keys except the key at `path`. Raises EffectError."""
    with _translate_os_errors(path), contextlib.suppress(FileNotFoundError):
        _previous_key_path(path).unlink(missing_ok=True)
        next_key_path(path).unlink(missing_ok=True)
        files.sync_directory(path.parent)


@contextlib.contextmanager
def _translate_os_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise EffectError("key", files.describe_error(error, path)) from None


def _install_if_different(path: Path, key: Key) -> bool:
    """Install the key and keep the former one as `.old`. Return False if the file has this key already."""
    with contextlib.suppress(FileNotFoundError):
        if files.read_limited(path, KEY_MOST)[0] == key.secret:
            return False
        old = path.with_name(f"{path.name}.old")
        with contextlib.suppress(FileNotFoundError):
            old.unlink()
        os.link(path, old)
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    _write_key_file(path, key.secret, MODES[key.name], replace=True)
    return True


def _write_key_file(path: Path, key: bytes, mode: int, replace: bool) -> None:
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    files.write_atomically(path, key, files.Owner(mode), temporary, replace)


def key_role(path: Path) -> str:
    """Return the role of a key file: "authkey" is corosync's key, and any other file name is corolistener's key."""
    return "authkey" if path.name == "authkey" else "key"


def _read_checked_key(path: Path) -> bytes | None:
    """Return the key, or None if the file is missing. Raises ConfigError if it is too short, or open to other users."""
    try:
        key, look = files.read_limited(path, KEY_MOST)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError(str(path), 0, error.strerror or str(error)) from None
    mode = stat.S_IMODE(look.st_mode)
    if mode & 0o077:
        raise ConfigError(str(path), 0, f"others may read or write this key (mode {mode:04o}): chmod 0400, or create a new key")
    trust.require_trusted(path)
    if len(key) < KEY_LEAST:
        mend = "remove it, and create one with `corolistener config keygen`"
        raise ConfigError(str(path), 0, f"{len(key)} bytes are too few for a key: {mend}")
    return key
