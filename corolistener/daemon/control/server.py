"""The server for the two control sockets in the run directory. It enforces permissions and limits.

The server makes no decisions. Each request goes to the handler of its verb (daemon/control/verbs). A misbehaving client can
break only its own connection.
"""

import asyncio
import contextlib
import fcntl
import grp
import os
import resource
import shutil
import socket
import struct
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from corolistener.daemon.control.audit import describe_request
from corolistener.daemon.control.budgets import ADMINS, PROGRAMS, READERS, Budget, Snapshots
from corolistener.daemon.control.connection import Connection
from corolistener.daemon.control.sessions import Peer, Request, Sessions
from corolistener.daemon.control.verbs import VERBS
from corolistener.errors import ConfigError, EffectError, RequestRefused
from corolistener.wire.control.arguments import format_for_error, validate_arguments
from corolistener.wire.control.frames import ADMIN, CLIENT, compact_json, encode

BACKLOG = 128
ACCEPT_REST_S = 0.002
ACCEPT_FAILED_S = 1.0
"""Pauses of the accept loop, in seconds.

- ACCEPT_REST_S: the minimum pause after accepting a connection on the client socket. Pausing limits a flood of connections to a
  tenth of the event loop's time. The admin socket has no such pause.
- ACCEPT_FAILED_S: the pause after a failed accept.
"""
OWN_DESCRIPTORS = 1024
"""The lowest file descriptor number for connections to the client socket. Lower numbers are reserved for the daemon. This
prevents clients from using up the descriptors that are needed to write the ledger. The reservation also leaves low numbers for
libraries that use select()."""
FULL = encode({"id": None, "error": {"code": "full", "text": "too many connections; `corolistener services` lists them"}})
PEERCRED = struct.Struct("iII")
WEB_GROUP = "corolistener-web"
"""The group of corolistener-web.service. It has no members."""
PRIVATE = ".control"
"""A staging directory that only root can enter. Each socket is created there, and gets its owner and mode before it is moved
into place. So no client can connect before the permissions are set."""


class ControlServer:
    """Serves the client socket and the admin socket from start() until close().

    `group` is the Unix group that may use the client socket. If `group` is "", that is WEB_GROUP. `note` writes to the log.
    """

    def __init__(self, run_dir: str, group: str, note: Callable[[str, Mapping[str, str]], None]) -> None:
        """Raises ConfigError if the Unix group `group` does not exist."""
        self._directory = Path(run_dir)
        self._gid = look_up_group_id(group)
        self._note = note
        self._listeners: list[asyncio.Task[None]] = []
        self._made: dict[Path, tuple[int, int]] = {}
        self.budgets = {limits: Budget(limits, note) for limits in (ADMINS, PROGRAMS, READERS)}
        self._snapshots = Snapshots()
        self._first_descriptor = min(OWN_DESCRIPTORS, _raise_open_file_limit() // 2)
        self.sessions = Sessions()

    async def start(self) -> None:
        """Start listening. Raises EffectError if another daemon is already listening, or if a socket cannot be created."""
        try:
            self._directory.mkdir(mode=0o755, parents=True, exist_ok=True)
            for name, mode in ((CLIENT, 0o660), (ADMIN, 0o600)):
                await self._start_listener(name, mode)
        except OSError as error:
            await self.close()
            raise EffectError(f"control sockets in {self._directory}", error.strerror or str(error)) from None
        except EffectError:
            await self.close()
            raise

    async def _start_listener(self, name: str, mode: int) -> None:
        path = self._directory / name
        if has_listener(path):
            raise EffectError(f"control socket {path}", "another daemon listens on this socket")
        listener = self._bind_listening_socket(path, mode)
        self._listeners.append(asyncio.get_running_loop().create_task(self._accept_connections(listener, name)))

    async def _accept_connections(self, listener: socket.socket, name: str) -> None:
        """Accept connections, one at a time, until the server is closed."""
        loop = asyncio.get_running_loop()
        with listener:
            while True:
                try:
                    ours, _ = await loop.sock_accept(listener)
                    began = time.thread_time()
                    self._admit_connection(ours, name)
                except OSError as error:
                    self._note("control-full", {"why": error.strerror or str(error)})
                    await asyncio.sleep(ACCEPT_FAILED_S)
                else:
                    rest = max(ACCEPT_REST_S, (time.thread_time() - began) / READERS.share)
                    await asyncio.sleep(rest if name == CLIENT else 0)

    def _admit_connection(self, ours: socket.socket, name: str) -> None:
        """Serve a new connection, or close it if the connection limit for this class of clients is reached.

        Raises OSError if no file descriptor is available.
        """
        if name == CLIENT:
            with ours as low:
                ours = socket.socket(fileno=fcntl.fcntl(low, fcntl.F_DUPFD_CLOEXEC, self._first_descriptor))
            ours.setblocking(False)
        pid, uid, gid = PEERCRED.unpack(ours.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, PEERCRED.size))
        peer = Peer(pid, uid, gid, name)
        if peer.admin:
            budget = self.budgets[ADMINS]
        else:
            budget = self.budgets[PROGRAMS if peer.privileged else READERS]
        connection = Connection(ours, peer, budget, self.sessions, self._dispatch_request)
        if budget.try_admit_client(connection):
            connection.start()
        else:
            with ours, contextlib.suppress(OSError):
                ours.send(FULL, socket.MSG_NOSIGNAL)

    def _bind_listening_socket(self, path: Path, mode: int) -> socket.socket:
        """Return a socket that listens at `path`, replacing any stale socket file.

        The new file appears atomically, with its final owner and mode.
        """
        private = self._directory / PRIVATE
        shutil.rmtree(private, ignore_errors=True)
        private.mkdir(mode=0o700)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            new = private / path.name
            listener.bind(str(new))
            new.chmod(mode)
            if mode & 0o070 and self._gid is not None:
                os.chown(new, -1, self._gid)
            listener.listen(BACKLOG)
            listener.setblocking(False)
            new.rename(path)
        except OSError:
            listener.close()
            raise
        finally:
            shutil.rmtree(private, ignore_errors=True)
        found = path.stat()
        self._made[path] = (found.st_dev, found.st_ino)
        return listener

    async def close(self) -> None:
        """Close all connections, and remove the socket files unless another process has replaced them."""
        for listener in self._listeners:
            listener.cancel()
        await asyncio.gather(*self._listeners, return_exceptions=True)
        for budget in self.budgets.values():
            budget.close()
        for path, made in self._made.items():
            with contextlib.suppress(OSError):
                found = path.lstat()
                if (found.st_dev, found.st_ino) == made:
                    path.unlink()
        self._listeners.clear()
        self._made.clear()
        await asyncio.sleep(0)

    async def _dispatch_request(self, request: Request) -> bytes:
        """Check a request, pass it to its handler, and return the answer as JSON. Raises what the handler raises."""
        name = request.verb
        peer = request.session.peer
        if (handler := self.sessions.handlers.get(name)) is None:
            raise RequestRefused("unknown-verb", f"this daemon does not know {format_for_error(name)}")
        verb = VERBS[name]
        if verb.socket == ADMIN and not peer.admin:
            raise RequestRefused("not-permitted", f"{name} requires root on the admin socket: use connect_admin()")
        if verb.exclusive and peer.socket != CLIENT:
            raise RequestRefused("not-permitted", f"{name} requires the client socket: use connect()")
        validate_arguments(name, request.args)
        if verb.audited:
            self._note("request", describe_request(request))

        async def run_handler() -> bytes:
            return compact_json(await handler(request) or {})

        return await (
            self._snapshots.get_or_compute(name, request.args, run_handler)
            if verb.cached and not peer.privileged
            else run_handler()
        )


def _raise_open_file_limit() -> int:
    """Raise the open-file limit to fit all connections, up to the hard limit, and return the new limit.

    systemd's default limit of 1024 is too low.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft = max(soft, min(hard, OWN_DESCRIPTORS + PROGRAMS.places + READERS.places + 1))
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    return soft


def has_listener(path: Path) -> bool:
    """Return whether a process accepts connections at this socket file."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        try:
            probe.connect(str(path))
        except BlockingIOError:  # the listen backlog is full, so a process is listening but busy
            return True
        except OSError:
            return False
    return True


def look_up_group_id(group: str) -> int | None:
    """Return the id of a Unix group. An empty name means WEB_GROUP, or None if that does not exist. Raises ConfigError."""
    try:
        return grp.getgrnam(group or WEB_GROUP).gr_gid
    except KeyError:
        if not group:
            return None
        raise ConfigError("[control] group", 0, f"there is no group {group!r} on this machine") from None
