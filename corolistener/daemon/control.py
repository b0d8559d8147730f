"""The server of the two control sockets in the run directory. It enforces permissions and limits.

It decides nothing: it passes every request to the module that has registered its verb, else to the `Handler`. A client can
end only its own connection.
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
from typing import Any, Protocol

from corolistener.daemon.budgets import ADMINS, PROGRAMS, READERS, Budget, Snapshots
from corolistener.daemon.connection import Connection
from corolistener.daemon.sessions import Peer, Request, Sessions
from corolistener.errors import ConfigError, EffectError, RequestRefused
from corolistener.wire import listing
from corolistener.wire.control.arguments import check, shown
from corolistener.wire.control.frames import ADMIN, CLIENT, CLIENT_ONLY, VERBS, encode, json_of

Frame = dict[str, Any]

BACKLOG = 128
ACCEPT_REST_S, ACCEPT_FAILED_S = 0.002, 1.0
"""Minimum pause after each connection to the client socket, and the pause after a failed accept, in seconds. The first pause
limits a flood of connections to a tenth of the loop's time. It does not delay the admin socket."""
OWN_DESCRIPTORS = 1024
"""Connections to the client socket get descriptors from this number on. So they cannot use up the descriptors that the ledger
needs, and libraries that call select() still get numbers that it accepts."""
NOT_LOGGED = ("quorum-device", "quorum-device-poll")
"""Admin requests that are not logged, because a program repeats them every few seconds."""
FULL = encode({"id": None, "error": {"code": "full", "text": "too many connections; `corolistener services` lists them"}})
PEERCRED = struct.Struct("iII")
PRIVATE = ".control"
"""A directory that only root can enter. A socket gets its owner and mode there, before clients can reach it."""


class Handler(Protocol):
    """Answers the requests of clients.

    `request` gets the permitted requests that no module has registered, except `status`. To refuse one, it raises a
    CorolistenerError. It is cancelled when the client disconnects. `note` writes to the log.
    """

    def status(self) -> dict[str, Any]: ...

    async def request(
        self, verb: str, args: dict[str, Any], progress: Callable[[dict[str, Any]], None], peer: Peer
    ) -> dict[str, Any]: ...

    def note(self, code: str, fields: Mapping[str, str]) -> None: ...


class ControlServer:
    """Serves both sockets from start() to close(). `group` is the name of the group that may read, "" for only root."""

    def __init__(self, run_dir: str, group: str, handler: Handler) -> None:
        """Raises ConfigError if there is no such group."""
        self._directory, self._gid, self.handler = Path(run_dir), group_id(group), handler
        self._listeners: list[asyncio.Task[None]] = []
        self._made: dict[Path, tuple[int, int]] = {}
        self.budgets = {limits: Budget(limits, handler.note) for limits in (ADMINS, PROGRAMS, READERS)}
        self._snapshots = Snapshots()
        self._first_descriptor = min(OWN_DESCRIPTORS, _allow_descriptors() // 2)
        self.sessions = Sessions()

    async def start(self) -> None:
        """Start to listen. Raises EffectError if another daemon listens already, or if a socket cannot be created."""
        try:
            self._directory.mkdir(mode=0o755, parents=True, exist_ok=True)
            for name, mode in ((CLIENT, 0o660), (ADMIN, 0o600)):
                await self._listen(name, mode)
        except OSError as error:
            await self.close()
            raise EffectError(f"control sockets in {self._directory}", error.strerror or str(error)) from None
        except EffectError:
            await self.close()
            raise

    async def _listen(self, name: str, mode: int) -> None:
        path = self._directory / name
        if somebody_listens(path):
            raise EffectError(f"control socket {path}", "another daemon listens there")
        listener = self._bind(path, mode)
        self._listeners.append(asyncio.get_running_loop().create_task(self._accept(listener, name)))

    async def _accept(self, listener: socket.socket, name: str) -> None:
        """Accept connections, one at a time, until the server is closed."""
        loop = asyncio.get_running_loop()
        with listener:
            while True:
                try:
                    ours, _ = await loop.sock_accept(listener)
                    began = time.thread_time()
                    self._admit(ours, name)
                except OSError as error:
                    self.handler.note("control-full", {"why": error.strerror or str(error)})
                    await asyncio.sleep(ACCEPT_FAILED_S)
                else:
                    rest = max(ACCEPT_REST_S, (time.thread_time() - began) / READERS.share)
                    await asyncio.sleep(rest if name == CLIENT else 0)

    def _admit(self, ours: socket.socket, name: str) -> None:
        """Serve a new connection, or close it if its class has no room. Raises OSError without a free descriptor."""
        if name == CLIENT:
            with ours as low:
                ours = socket.socket(fileno=fcntl.fcntl(low, fcntl.F_DUPFD_CLOEXEC, self._first_descriptor))
            ours.setblocking(False)
        pid, uid, gid = PEERCRED.unpack(ours.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, PEERCRED.size))
        peer = Peer(pid, uid, gid, name)
        budget = self.budgets[ADMINS if peer.admin else PROGRAMS if peer.privileged else READERS]
        connection = Connection(ours, peer, budget, self.sessions, self._answer)
        if budget.admit(connection):
            connection.start()
        else:
            with ours, contextlib.suppress(OSError):
                ours.send(FULL, socket.MSG_NOSIGNAL)

    def _bind(self, path: Path, mode: int) -> socket.socket:
        """Return a listening socket. Its file replaces a stale one at `path`, and has its final owner and mode at once."""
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

    async def _answer(self, request: Request) -> bytes:
        """Return the JSON of the answer. Raises RequestRefused, and the exceptions of `Handler.request`."""
        verb, peer = request.verb, request.session.peer
        if verb not in VERBS:
            raise RequestRefused("unknown-verb", f"this daemon does not know {shown(verb)}")
        if VERBS[verb] == ADMIN and not peer.admin:
            raise RequestRefused("not-permitted", f"{verb} is for root on the admin socket: use connect_admin()")
        if verb in CLIENT_ONLY and peer.socket != CLIENT:
            raise RequestRefused("not-permitted", f"{verb} is for the client socket: use connect()")
        if peer.privileged:
            return json_of(await self._carry_out(request))
        return await self._snapshots.answer(verb, request.args, lambda: self._carry_out(request))

    async def _carry_out(self, request: Request) -> Frame:
        verb, args, peer = request.verb, request.args, request.session.peer
        if (answer := self.sessions.answers.get(verb)) is not None:
            check(verb, args)
            if VERBS[verb] == ADMIN and verb not in NOT_LOGGED:
                self.handler.note("request", {"verb": verb, "uid": str(peer.uid), "pid": str(peer.pid)})
            return await answer(request)
        if verb != "status":
            return await self.handler.request(verb, args, request.progress, peer)
        status = self.handler.status()
        return listing.answer(status) if args.get("table") is True else status


def _allow_descriptors() -> int:
    """Raise the limit of open files for all connections, as far as permitted, and return it. systemd's default is 1024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft = max(soft, min(hard, OWN_DESCRIPTORS + PROGRAMS.places + READERS.places + 1))
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    return soft


def somebody_listens(path: Path) -> bool:
    """Whether a process accepts connections at this socket file."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        try:
            probe.connect(str(path))
        except BlockingIOError:  # its backlog is full: a busy process listens there
            return True
        except OSError:
            return False
    return True


def group_id(group: str) -> int | None:
    """Return the id of a group, None for "". Raises ConfigError if there is no such group."""
    try:
        return grp.getgrnam(group).gr_gid if group else None
    except KeyError:
        raise ConfigError("[control] group", 0, f"there is no group {group!r} on this machine") from None
