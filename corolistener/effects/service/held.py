"""The file held.json lists what must be released if the daemon dies, such as the cloud IP and the service (safety rule 4).

The file lists these items even if the node does not hold them now, because an unnecessary release is harmless and fast. The
file is in the run directory, so it disappears at a reboot. That is safe, because a reboot releases everything. Reading the file
requires no settings. A running daemon keeps the file locked, and removes it on a graceful leave.

After a permanent exit of the daemon, `corolistener let-go` releases these items. An exit is permanent if its status is 2, 70 or
78, if two processes in a row failed before they took over, or if the unit is stopped after a crash.
"""

import fcntl
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from corolistener.wire.codec import Codec

NAME = "held.json"


@dataclass(frozen=True, slots=True)
class Call:
    """A call of a hook, complete with its environment and its standard input."""

    command: tuple[str, ...]
    environment: Mapping[str, str]
    input: str


@dataclass(frozen=True, slots=True)
class Held:
    """The content of held.json: the data needed to release the cloud IP, the service and the database after a crash.

    - `address`, `prefix`, `device`: the cloud IP. Empty if no cloud IP is configured.
    - `invocation`: systemd's invocation id for this run of the daemon.
    - `orderly_ms`: the time allowed for an orderly stop of the service.
    - `database`: the settings that are passed to the database hook.
    """

    boot: str
    node: int
    run: str
    locks: str
    hook: str
    unit: str | None
    corosync_conf: str
    orderly_ms: int
    address: str = ""
    prefix: int = 0
    device: str = ""
    invocation: str = ""
    database: Mapping[str, str] = field(default_factory=dict)
    facts: Mapping[str, str] = field(default_factory=dict)
    """Values from the settings that are passed to every hook."""
    format: int = 1
    kills: tuple[Call, ...] = ()
    """The calls with which the keeper kills service and database. Empty if the service must be stopped instead."""
    status: Call | None = None
    """The call of the service's `status`, for a hook that does not know `kill`."""
    permits: bool = True
    """The keeper knows a daemon of a release without holds by the absence of this key."""
    serves: bool = True
    """False if the cluster has neither a service nor a database. Only log lines depend on it."""


_NAMES = "boot node run locks hook unit corosync_conf orderly_ms address prefix device invocation database facts format"
_CODEC = Codec(Held, msgspec.json, {Held: f"{_NAMES} kills status permits serves", Call: "command environment input"})
decode = _CODEC.decode


class Claim:
    """The file held.json, which a running daemon writes and keeps locked."""

    def __init__(self, directory: str) -> None:
        self._path = Path(directory, NAME)
        self._descriptor: int | None = None

    def write_and_lock(self, held: Held) -> None:
        """Write the file, and keep it locked from now on. Raises OSError."""
        if self._descriptor is None:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
            self._descriptor = os.open(self._path, flags, 0o600)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        content = _CODEC.encode(held)
        os.pwrite(self._descriptor, content, 0)
        os.ftruncate(self._descriptor, len(content))

    def remove_file(self) -> None:
        """Remove the file, because this node has nothing left to release."""
        self._path.unlink(missing_ok=True)

    def close(self) -> None:
        """Unlock the file before the process exits. The file is kept, because nothing that it lists has been released."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


def read_if_abandoned(directory: str) -> Held | None:
    """Return the content of held.json, or None if the file is missing, unreadable, or locked by a running daemon."""
    try:
        descriptor = os.open(Path(directory, NAME), os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        if os.fstat(descriptor).st_uid != os.geteuid():
            return None
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return _CODEC.decode(os.read(descriptor, 1 << 16))
    except (OSError, ValueError):
        return None
    finally:
        os.close(descriptor)
