"""The sessions of local programs: their names, their subscriptions to events, and the modules that answer their requests."""

import os
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from corolistener.answers.programs import Program, Programs, Subscribed
from corolistener.daemon.control.verbs import VERBS, verb
from corolistener.wire.control.fields import require_line
from corolistener.wire.control.frames import ADMIN, CLIENT
from corolistener.wire.control.programs import NAME_MOST, Name

Frame = dict[str, Any]


class Peer(NamedTuple):
    """Identifies a client: its process credentials (SO_PEERCRED), and the name of the socket that it connected to."""

    pid: int
    uid: int
    gid: int
    socket: str

    @property
    def admin(self) -> bool:
        """True if the client may send any request: it must use the admin socket, as root or as the daemon's own user."""
        return self.socket == ADMIN and self.privileged

    @property
    def privileged(self) -> bool:
        """Whether the client runs as root (like libvirt's hook) or as the daemon's own user."""
        return self.uid in (0, os.geteuid())


@dataclass(eq=False, slots=True)
class Session:
    """The state of one client connection.

    - `push`: sends an event to the client without blocking.
    - `name`: the name that the client program has chosen, which may be empty.
    """

    peer: Peer
    push: Callable[[Frame], None]
    wake: Callable[[], None]
    """A callback that resumes reading from the connection after `paused` has become False."""
    name: str = ""
    subscribed: bool = False
    voter: bool = False
    """True if the client program has registered to vote on shutdowns of this node."""
    ports: set[int] = field(default_factory=set)
    paused: bool = False
    """True while reading from the client is paused, because too many messages are waiting to be sent on the ring."""
    closed: bool = False


class Request(NamedTuple):
    """A client request that has passed the permission check. `progress` sends a progress report to the client.

    `user` is the person behind a client of the admin socket (client/person), or ''.
    """

    verb: str
    args: Frame
    session: Session
    progress: Callable[[Frame], None]
    user: str = ""


class Sessions:
    """All open sessions. Other modules append their callbacks to `on_subscribe`, `on_close` and `on_publish`."""

    def __init__(self) -> None:
        self.handlers: dict[str, Callable[[Request], Awaitable[Mapping[str, object] | None]]] = {}
        self.on_subscribe: list[Callable[[Session], None]] = []
        self.on_close: list[Callable[[Session], None]] = []
        self.on_publish: list[Callable[[Frame], None]] = []
        self.send: Callable[[Session, Frame], None] = lambda session, frame: None
        """The callback that handles a client's message to a port. Set by daemon/programs/ports."""
        self._open: dict[Session, None] = {}
        self.register_verbs(self)

    def register_verbs(self, owner: object) -> None:
        """Let `owner` handle the verbs that its methods have registered (daemon/control/verbs)."""
        methods = vars(type(owner)).values()
        self.handlers |= {name: partial(each.method, owner) for name, each in VERBS.items() if each.method in methods}

    def open(self, session: Session) -> None:
        """Add the session of a new connection."""
        self._open[session] = None

    def close(self, session: Session) -> None:
        """Remove the session of a connection that has ended."""
        session.closed = True
        if session in self._open:
            del self._open[session]
            for callback in self.on_close:
                callback(session)

    def shutdown_voters(self) -> list[Session]:
        """Return the sessions that vote on a shutdown, oldest first."""
        return [session for session in self._open if session.voter]

    def bound_ports(self) -> list[int]:
        """Return the ports that are bound on this node."""
        return sorted(port for session in self._open for port in session.ports)

    def publish_event(self, event: Frame) -> None:
        """Send an event to all subscribers. `event["event"]` is the type of the event."""
        for session in list(self._open):
            if session.subscribed:
                session.push(event)
        for callback in self.on_publish:
            callback(event)

    @verb("subscribe", CLIENT, exclusive=True)
    async def _handle_subscribe(self, request: Request, name: Name | None = None, voter: bool = True) -> Subscribed:
        """Send the events to this session. Optional: `name` of the program, and `voter`: false if it does not vote on
        shutdowns."""
        session = request.session
        require_line("name", name, NAME_MOST)
        session.name = name or session.name
        if not session.subscribed:
            session.subscribed = True
            session.voter = voter
            for callback in self.on_subscribe:
                callback(session)
        return {"voter": session.voter}

    @verb("services", CLIENT)
    async def _handle_services(self, request: Request) -> Programs:
        """List the other sessions."""
        return {"services": [_describe_session(each) for each in self._open if each is not request.session]}


def _describe_session(session: Session) -> Program:
    return {
        "name": session.name,
        "pid": session.peer.pid,
        "uid": session.peer.uid,
        "socket": session.peer.socket,
        "ports": sorted(session.ports),
        "subscribed": session.subscribed,
        "voter": session.voter,
    }
