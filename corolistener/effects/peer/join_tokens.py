"""The join tokens of this node (security.md#join-tokens). A file in the run directory keeps them during a restart."""

import contextlib
import os
import stat
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec

from corolistener.wire import pull as wire

TOKEN_S = 3600
FILE = "join-tokens"
MODE = 0o600


def boottime_s() -> float:
    """Seconds since boot, including the time in which the machine was suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclass(frozen=True, slots=True)
class Token:
    """A valid join token.

    - `uses`: the number of nodes that can still join with this token.
    - `adds`: True if a joining node is added to the nodelist, False if the node must already be listed.
    """

    secret: bytes = field(repr=False)
    end_s: float
    uses: int
    adds: bool


class Row(msgspec.Struct, array_like=True):
    """A `Token` in the file. Further columns are ignored."""

    secret: bytes
    end_s: float
    uses: int
    adds: bool


Stored = tuple[bytes, list[Row]]
"""The scope, and a row for each token."""


class Tokens:
    """Join tokens, each valid for an hour. If there are too many, the oldest is removed."""

    def __init__(self, clock_s: Callable[[], float] = boottime_s) -> None:
        self._clock_s = clock_s
        self._valid: dict[bytes, Token] = {}
        self._path: Path | None = None
        self._scope: Callable[[], bytes] = bytes

    def load_and_persist_in(self, path: Path, scope: Callable[[], bytes]) -> None:
        """Take over the tokens in this file, and write every change to it.

        `scope` identifies the boot and the key. Tokens of another boot have another clock, and tokens of another key must not
        fetch the present key, so both are dropped.
        """
        self._path = path
        self._scope = scope
        with contextlib.suppress(OSError, msgspec.DecodeError):
            look = path.lstat()
            if (look.st_mode, look.st_uid) != (stat.S_IFREG | MODE, os.geteuid()):
                return
            stored_for, rows = msgspec.msgpack.decode(path.read_bytes(), type=Stored)
            if stored_for == scope():
                self._valid = {wire.token_id(row.secret): Token(*msgspec.structs.astuple(row)) for row in rows}

    def create_token(self, adds: int = 0) -> str:
        """Create a token, which the operator copies to the new node.

        If `adds` is 0, the token is valid for one node that is already in the nodelist. Otherwise the token is valid for `adds`
        nodes, which are added to the nodelist when they join.
        """
        token = wire.new_token()
        while len(self._valid) >= wire.TOKENS_MOST:
            del self._valid[next(iter(self._valid))]
        self._valid[wire.token_id(token)] = Token(token, self._clock_s() + TOKEN_S, adds or 1, adds > 0)
        self._save_to_file()
        return wire.format_token(token)

    def find_valid(self, token_id: bytes) -> Token | None:
        """The token with that id, None if it is unknown or expired."""
        token = self._valid.get(token_id)
        if token is None or self._clock_s() < token.end_s:
            return token
        del self._valid[token_id]
        return None

    def revoke_all(self) -> None:
        """Make all tokens invalid."""
        self._valid.clear()
        self._save_to_file()

    def spend(self, token_id: bytes) -> bool:
        """Use a token for one node. Returns False if other connections have used it up, or if the use cannot be recorded."""
        token = self._valid.pop(token_id, None)
        if token is not None and token.uses > 1:
            self._valid[token_id] = replace(token, uses=token.uses - 1)
        return token is not None and self._save_to_file()

    def _save_to_file(self) -> bool:
        """Replace the file. Returns False if the former content stays.

        The file is removed first, so a crash or a full disk can lose tokens, but cannot bring a spent token back. No sync is
        needed, because the file is void after a boot.
        """
        if self._path is None:
            return True
        try:
            self._path.unlink(missing_ok=True)
        except OSError:
            return False
        live = [each for each in self._valid.values() if self._clock_s() < each.end_s]
        if rows := [Row(each.secret, each.end_s, each.uses, each.adds) for each in live]:
            with contextlib.suppress(OSError), open(self._path, "xb", opener=_open_with_private_mode) as file:
                file.write(msgspec.msgpack.encode((self._scope(), rows)))
        return True


def _open_with_private_mode(path: str, flags: int) -> int:
    return os.open(path, flags, MODE)
