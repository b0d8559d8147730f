"""Answers `config pull`: a TCP server on this node's ring addresses. The protocol and its security: wire/pull.

Any host on the network may connect. An unknown client can use only a limited number of bytes, a limited time, and one of
CLIENTS_MOST connection slots. If all slots are taken, a new connection replaces the oldest connection, because a legitimate
client needs its slot only for milliseconds. An error on a connection ends only that connection.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import encoded, parse
from corolistener.effects.keys.rotation import AGAIN, Keyring
from corolistener.effects.peer.pull import printable, receive
from corolistener.errors import ConfigError, CorolistenerError, EffectError, PeerError, RequestRefused
from corolistener.host.resolver import Address, resolved
from corolistener.host.threads import detached
from corolistener.ids import NodeId
from corolistener.wire import pull as wire
from corolistener.wire.pull import TOKENS_MOST

CLIENTS_MOST = 16
CLIENT_S = 5.0
"""Timeout of a whole exchange with a client. It equals the client's default timeout."""
ADMIT_S = 90.0
"""Timeout of an exchange that changes the nodelist or the keys. It is long, because a joining node may wait for others."""
TOKEN_S = 3600
IP_FREEBIND, IPV6_FREEBIND = 15, 78
"""Socket options (linux/in.h, linux/in6.h) that allow listening on an address that no interface has yet."""


def boottime_s() -> float:
    """Seconds since boot, including the time in which the machine was suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclass(frozen=True, slots=True)
class Token:
    """A valid join token.

    - `uses`: the number of nodes that can still join with this token.
    - `adds`: True if a joining node is added to the nodelist, False if the node must already be listed.
    """

    secret: bytes
    end_s: float
    uses: int
    adds: bool


class Tokens:
    """Join tokens of this process, each valid for an hour. If there are too many, the oldest is removed."""

    def __init__(self, clock_s: Callable[[], float] = boottime_s) -> None:
        self._clock_s = clock_s
        self._valid: dict[bytes, Token] = {}

    def new(self, adds: int = 0) -> str:
        """Create a token, which the operator copies to the new node.

        If `adds` is 0, the token is valid for one node that is already in the nodelist. Otherwise the token is valid for `adds`
        nodes, which are added to the nodelist when they join.
        """
        token = wire.new_token()
        while len(self._valid) >= TOKENS_MOST:
            del self._valid[next(iter(self._valid))]
        self._valid[wire.token_id(token)] = Token(token, self._clock_s() + TOKEN_S, adds or 1, adds > 0)
        return wire.token_text(token)

    def find(self, token_id: bytes) -> Token | None:
        """The token with that id, None if it is unknown or expired."""
        token = self._valid.get(token_id)
        if token is None or self._clock_s() < token.end_s:
            return token
        del self._valid[token_id]
        return None

    def revoke(self) -> None:
        """Make all tokens invalid."""
        self._valid.clear()

    def spend(self, token_id: bytes) -> bool:
        """Use a token for one node. Returns False if other connections have already used it up."""
        token = self._valid.pop(token_id, None)
        if token is not None and token.uses > 1:
            self._valid[token_id] = replace(token, uses=token.uses - 1)
        return token is not None


class Refused(Exception):
    """The client's request is rejected. The arguments are a stable error code and the reason."""


@dataclass(slots=True)
class Counts:
    """Counters since the server was created. `why` is the reason of the last failure, with the client's address."""

    answered: int = 0
    joined: int = 0
    failed: int = 0
    displaced: int = 0
    why: str = ""


class PullServer:
    """Serves corosync.conf to clients that authenticate with `keys[0]` or with a join token from `tokens`.

    - `current`: returns the content of corosync.conf.
    - `settings`: returns the settings file for clients that request it, or b"" if no such file exists.
    - `hears`: returns the nodes from which the local corosync receives packets.
    - `events`: returns the events that match a client's query (effects/store/sharing).
    - `keyring`: if given, enables key rotation and determines which keys are valid.

    The four callbacks run in a thread, so they are allowed to block. They can raise CorolistenerError or OSError.
    """

    def __init__(
        self,
        me: NodeId,
        keys: tuple[wire.Key, ...],
        current: Callable[[], bytes],
        settings: Callable[[], bytes] = bytes,
        hears: Callable[[], tuple[NodeId, ...]] = tuple,
        events: Callable[[bytes], bytes] = lambda wanted: b"",
        keyring: Keyring | None = None,
    ) -> None:
        self.tokens = Tokens()
        self.admit: Callable[[wire.Newcomer, bool], Awaitable[None]] | None = None
        """Callback that checks a joining machine, and raises RequestRefused to reject it. If the second argument is True, the
        callback also adds the machine to the nodelist."""
        self.dismiss: Callable[[NodeId, bool], Awaitable[None]] | None = None
        """Callback that removes a departed node from the nodelist, or raises RequestRefused. If the second argument is True,
        the callback removes the node only if `admit` had added that node."""
        self.counts = Counts()
        self._me, self._keys, self._current, self._settings, self._hears = me, keys, current, settings, hears
        self._events, self._keyring = events, keyring
        self._servers: list[asyncio.Server] = []
        self._clients: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    async def start(self, addresses: Iterable[str], port: int = wire.PORT) -> tuple[tuple[str, int], ...]:
        """Listen on every address, even if no interface has it yet. Names are resolved. Port 0 selects a free port.

        Returns the actual (address, port) pairs. If any address is unusable, closes all sockets and raises EffectError.
        """
        places: list[tuple[str, int]] = []
        try:
            for ip in sorted(await detached(lambda: _all_resolved(tuple(addresses))), key=str):
                listening = _listening(ip, port)
                self._servers.append(await asyncio.start_server(self._client, sock=listening))
                places.append((str(ip), listening.getsockname()[1]))
        except OSError as error:
            await self.close()
            raise EffectError("pull", f"cannot listen on port {port}: {error.strerror or error}") from None
        return tuple(places)

    async def close(self) -> None:
        """Close all connections and stop listening."""
        for server in self._servers:
            server.close()
        clients = list(self._clients)
        for client in clients:
            client.cancel()
        await asyncio.gather(*clients, return_exceptions=True)
        self._servers.clear()

    async def _client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection."""
        task = asyncio.current_task()
        assert task is not None
        self._displace()
        self._clients[task] = writer
        try:
            async with asyncio.timeout(CLIENT_S) as limit:
                await self._exchange(reader, writer, limit)
                writer.close()
                await writer.wait_closed()
        except TimeoutError:
            self._failed(writer, "not finished in time")
        except (PeerError, EOFError, OSError) as error:
            self._failed(writer, str(error))
        except asyncio.CancelledError:
            self._failed(writer, "this node closed the connection")
        finally:
            writer.transport.abort()
            self._clients.pop(task, None)

    def _displace(self) -> None:
        while len(self._clients) >= CLIENTS_MOST:
            oldest = next(iter(self._clients))
            del self._clients[oldest]
            oldest.cancel()
            self.counts.displaced += 1

    def _failed(self, writer: asyncio.StreamWriter, why: str) -> None:
        peer = writer.get_extra_info("peername") or ("?",)
        self.counts.failed += 1
        self.counts.why = f"{peer[0]}: {printable(why)}"

    async def _exchange(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, limit: asyncio.Timeout) -> None:
        greeting = wire.greeting()
        writer.write(wire.frame(greeting))
        question = wire.read_question(await receive(reader, wire.QUESTION_MOST))
        try:
            reply: wire.Answer | wire.Refusal = await self._answer(greeting, question, limit)
        except Refused as refused:
            code, why = refused.args
            reply = wire.Refusal(code, why[:200])
            self._failed(writer, why)
        writer.write(wire.frame(reply))
        await writer.drain()

    async def _answer(self, greeting: wire.Greeting, question: wire.Question, limit: asyncio.Timeout) -> wire.Answer:
        """Authenticate and execute a request, and return the answer. Raises Refused if the request is rejected."""
        secret, token = self._authorized(greeting, question)
        joins = token is not None and not question.leaver
        if joins and self._keyring is not None and self._keyring.rotating:
            raise Refused("rotation", f"the cluster is getting a new key: let {AGAIN} finish, then create a new token")
        if (rotation := wire.rotation_in(question, secret, greeting)) is not None:
            await _changed(self._rotate(rotation, token), limit)
        await self._change_nodes(question, token, limit)
        file = await detached(self._file)
        if question.cluster and question.cluster != file.cluster:
            raise Refused("other-cluster", "this node belongs to another cluster")
        if joins and not self.tokens.spend(question.token_id):
            raise Refused("bad-token", "this token was used a moment ago")
        self.counts.answered += 1
        self.counts.joined += joins
        keys = self._keys if joins else ()
        settings = partial(_or_nothing, self._settings) if question.settings else bytes
        events = partial(_or_nothing, partial(self._events, question.events)) if question.events else bytes
        return await detached(lambda: wire.answer(secret, greeting, question, file, keys, settings(), events()))

    async def _change_nodes(self, question: wire.Question, token: Token | None, limit: asyncio.Timeout) -> None:
        """Add a joining node or remove a leaving node, if the request asks for that."""
        newcomer = wire.newcomer_in(question)
        if token is not None and newcomer is not None and self.admit is not None:
            await _changed(self.admit(newcomer, token.adds), limit)
        if question.leaver and self.dismiss is not None:
            await _changed(self.dismiss(NodeId(question.leaver), token is not None), limit)

    def _authorized(self, greeting: wire.Greeting, question: wire.Question) -> tuple[bytes, Token | None]:
        """Authenticate the request. Returns the matching secret, and the token if a token was used. Raises Refused."""
        token = self.tokens.find(question.token_id) if question.token_id else None
        if question.token_id and token is None:
            raise Refused("bad-token", "this token is not known here, was used, or is older than an hour")
        valid = self._keyring.valid if self._keyring is not None else (self._keys[0].secret,)
        for secret in (token.secret,) if token is not None else valid:
            if wire.authentic(question, secret, greeting):
                return secret, token
        raise Refused("other-key", "the question was not made with this node's key")

    async def _rotate(self, rotation: wire.Rotation, token: Token | None) -> None:
        if self._keyring is None or token is not None:
            raise Refused("rotation", "only a node of the cluster may rotate its key")
        try:
            await detached(partial(self._keyring.take, rotation))
        finally:
            self._keys = self._keyring.keys
        if rotation.step is wire.Step.RETIRE:
            self.tokens.revoke()  # otherwise an old token could be used to fetch the new key

    def _file(self) -> wire.File:
        try:
            text = self._current()
            facts = read_facts(parse(text))
        except (CorolistenerError, OSError) as error:
            raise Refused("no-file", f"this node cannot read its own file: {error}") from None
        clock_ms, hears = int(time.time() * 1000), self._heard()
        return wire.File(self._me, encoded(facts.cluster_name), facts.config_version, text, clock_ms, hears)

    def _heard(self) -> tuple[NodeId, ...]:
        with contextlib.suppress(CorolistenerError, OSError):
            return self._hears()
        return ()


async def _changed(change: Awaitable[None], limit: asyncio.Timeout) -> None:
    """Wait for a change of the nodelist or of the keys. Raises Refused."""
    limit.reschedule(asyncio.get_running_loop().time() + ADMIT_S)
    try:
        await change
    except RequestRefused as refused:
        raise Refused(refused.code, refused.why) from None
    except (ConfigError, EffectError) as error:
        raise Refused("failed", str(error)) from None


def _or_nothing(read: Callable[[], bytes]) -> bytes:
    with contextlib.suppress(CorolistenerError, OSError):
        return read()
    return b""


def _all_resolved(addresses: tuple[str, ...]) -> frozenset[Address]:
    """The IP addresses of all names. Raises OSError for an unknown name."""
    found = resolved(addresses)
    unknown = [address for address, ips in found.items() if not ips]
    if unknown:
        raise OSError(0, f"the name {unknown[0]} is not known")
    return frozenset().union(*found.values())


def _listening(ip: Address, port: int) -> socket.socket:
    """A listening socket. Raises OSError."""
    family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
    listening = socket.socket(family, socket.SOCK_STREAM)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if ip.version == 4:
            listening.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        else:
            listening.setsockopt(socket.IPPROTO_IPV6, IPV6_FREEBIND, 1)
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listening.bind((str(ip), port))
        listening.listen(CLIENTS_MOST)
    except OSError:
        listening.close()
        raise
    return listening
