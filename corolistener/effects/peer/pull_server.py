"""Answers `config pull`: a TCP server on this node's ring addresses. The protocol and its security: wire/pull.

Any host on the network may connect. An unknown client can use only a limited number of bytes, a limited time, and one of
CLIENTS_MOST connection slots. If all slots are taken, a new connection replaces the oldest connection, because a legitimate
client needs its slot only for milliseconds. An error on a connection ends only that connection.
"""

import asyncio
import contextlib
import hmac
import socket
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import encoded, parse
from corolistener.effects.keys.rotation import AGAIN, Keyring
from corolistener.effects.peer.join_tokens import Token, Tokens
from corolistener.effects.peer.pull import receive_frame, replace_unprintable
from corolistener.errors import ConfigError, CorolistenerError, EffectError, PeerError, RequestRefused
from corolistener.host.resolver import Address, resolve_ring_addresses
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.wire import pull as wire

CLIENTS_MOST = 16
CLIENT_S = 5.0
"""Timeout of a whole exchange with a client. It equals the client's default timeout."""
ADMIT_S = 90.0
"""Timeout of an exchange that changes the nodelist or the keys. It is long, because a joining node may wait for others."""
IP_FREEBIND = 15
IPV6_FREEBIND = 78
"""Socket options (linux/in.h, linux/in6.h) that allow listening on an address that no interface has yet."""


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
        self.terms: Callable[[wire.Newcomer], wire.Terms | None] = lambda newcomer: None
        """Returns what a joining machine needs, if anything. Runs in a thread, and can raise RequestRefused."""
        self.dismiss: Callable[[NodeId, bool], Awaitable[None]] | None = None
        """Callback that removes a departed node from the nodelist, or raises RequestRefused. If the second argument is True,
        the callback removes the node only if `admit` had added that node."""
        self.restart: Callable[[bool], Awaitable[None]] | None = None
        """Callback that raises RequestRefused unless the daemon can be restarted. With True, it also begins the restart."""
        self.shared: Callable[[str], bytes] = lambda sha256: b""
        """Returns the shared settings with this checksum, or for "" those in use. Runs in a thread, like `settings`."""
        self.copy: Callable[[str, str], bytes] = lambda uuid, sha256: b""
        """Returns a copy of a VM's belongings. Runs in a thread."""
        self.counts = Counts()
        self._me = me
        self._keys = keys
        self._current = current
        self._settings = settings
        self._hears = hears
        self._events = events
        self._keyring = keyring
        self._servers: list[asyncio.Server] = []
        self._clients: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    def persist_tokens(self, path: Path, boot: str) -> None:
        """Let the join tokens outlive this process, but neither the boot with this id nor the key."""
        self.tokens.load_and_persist_in(
            path, lambda: hmac.digest(self._keys[0].secret, f"join tokens {boot}".encode(), "sha256")
        )

    async def start(self, addresses: Iterable[str], port: int = wire.PORT) -> tuple[tuple[str, int], ...]:
        """Listen on every address, even if no interface has it yet. Names are resolved. Port 0 selects a free port.

        Returns the actual (address, port) pairs. If any address is unusable, closes all sockets and raises EffectError.
        """
        places: list[tuple[str, int]] = []
        try:
            for ip in sorted(await run_in_thread(lambda: _resolve_all(tuple(addresses))), key=str):
                listening = _open_listening_socket(ip, port)
                self._servers.append(await asyncio.start_server(self._serve_client, sock=listening))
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

    async def _serve_client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection."""
        task = asyncio.current_task()
        assert task is not None
        self._evict_oldest_if_full()
        self._clients[task] = writer
        try:
            async with asyncio.timeout(CLIENT_S) as limit:
                await self._greet_and_answer(reader, writer, limit)
                writer.close()
                await writer.wait_closed()
        except TimeoutError:
            self._record_failure(writer, "not finished in time")
        except (PeerError, EOFError, OSError) as error:
            self._record_failure(writer, str(error))
        except asyncio.CancelledError:
            self._record_failure(writer, "this node closed the connection")
        finally:
            writer.transport.abort()
            self._clients.pop(task, None)

    def _evict_oldest_if_full(self) -> None:
        while len(self._clients) >= CLIENTS_MOST:
            oldest = next(iter(self._clients))
            del self._clients[oldest]
            oldest.cancel()
            self.counts.displaced += 1

    def _record_failure(self, writer: asyncio.StreamWriter, why: str) -> None:
        peer = writer.get_extra_info("peername") or ("?",)
        self.counts.failed += 1
        self.counts.why = f"{peer[0]}: {replace_unprintable(why)}"

    async def _greet_and_answer(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, limit: asyncio.Timeout
    ) -> None:
        greeting = wire.new_greeting()
        writer.write(wire.frame(greeting))
        sent = wire.read_sealed_request(await receive_frame(reader, wire.QUESTION_MOST))
        seal: Callable[[Any], msgspec.Struct] = lambda plain: plain  # noqa: E731
        reply: wire.Reply | wire.Refusal | wire.Terms | None
        try:
            token = self._check_token(sent)
            with _suspend_timeout(limit):  # the first decryption loads the cipher
                request, seal = await run_in_thread(partial(self._authenticate_request, greeting, sent, token))
            with _suspend_timeout(limit):  # LVM may be slow
                reply = await self._join_terms_if_asked(request, token)
            if reply is None:
                await self._apply_requested_change(request, token, limit)
                reply = await self._build_reply_and_spend_token(request, sent.token_id)
        except Refused as refused:
            code, why = refused.args
            reply = wire.Refusal(code, why[:200])
            self._record_failure(writer, why)
        writer.write(wire.frame(await run_in_thread(partial(seal, reply))))
        await writer.drain()

    def _check_token(self, sent: wire.SealedRequest) -> Token | None:
        """Return the token that the client names, if any. Raises Refused for a bad token."""
        token = self.tokens.find_valid(sent.token_id) if sent.token_id else None
        if sent.token_id and token is None:
            raise Refused("bad-token", "this token is not known here, was used, or is older than an hour")
        return token

    def _authenticate_request(
        self, greeting: wire.Greeting, sent: wire.SealedRequest, token: Token | None
    ) -> tuple[wire.Request, Callable[[Any], msgspec.Struct]]:
        """Authenticate the request. Returns it, and the function that encrypts the reply. Raises Refused, PeerError."""
        valid = self._keyring.valid if self._keyring is not None else (self._keys[0].secret,)
        for secret in (token.secret,) if token is not None else valid:
            channel = wire.Channel(secret, greeting.nonce, sent.nonce, sent.token_id)
            if (request := channel.open_request(sent)) is not None:
                return request, channel.seal_reply
        raise Refused("other-key", "the question was not made with this node's key")

    async def _join_terms_if_asked(self, request: wire.Request, token: Token | None) -> wire.Terms | None:
        """Return the terms if a joining machine asks for them. Raises Refused."""
        if token is None or not isinstance(request, wire.Join) or request.newcomer is None or not request.asks_terms:
            return None
        try:
            return await run_in_thread(partial(self.terms, request.newcomer))
        except RequestRefused as refused:
            raise Refused(refused.code, refused.why) from None

    async def _apply_requested_change(self, request: wire.Request, token: Token | None, limit: asyncio.Timeout) -> None:
        """Make the change that the request asks for, if any. Raises Refused."""
        match request:
            case wire.Rotate():
                await _await_change(self._perform_rotation_step(request.rotation, token), limit)
            case wire.Remove():
                if self.dismiss is not None:
                    await _await_change(self.dismiss(NodeId(request.node), token is not None), limit)
            case wire.Restart() if token is None and self.restart is not None:
                await _await_change(self.restart(request.now), limit)
            case wire.Join() if token is not None:
                if self._keyring is not None and self._keyring.rotating:
                    why = f"the cluster is getting a new key: let {AGAIN} finish, then create a new token"
                    raise Refused("rotation", why)
                if request.newcomer is not None and self.admit is not None:
                    await _await_change(self.admit(request.newcomer, token.adds), limit)
            case _:
                if token is not None or isinstance(request, wire.Join):
                    raise Refused("bad-token", "a join needs a token, and a token serves only a join")

    async def _build_reply_and_spend_token(self, request: wire.Request, token_id: bytes) -> wire.Reply:
        """Return the reply to a request that is carried out. A join spends its token. Raises Refused."""
        file = await run_in_thread(self._read_config_for_reply)
        if request.cluster and request.cluster != file.cluster:
            raise Refused("other-cluster", "this node belongs to another cluster")
        joins = isinstance(request, wire.Join)
        if joins and not self.tokens.spend(token_id):
            raise Refused("bad-token", "this token was used a moment ago")
        self.counts.answered += 1
        self.counts.joined += joins
        match request:
            case wire.Join() | wire.GetSettings():
                own = await _read_or_empty(self._settings, wire.SETTINGS_MOST)
                shared = await _read_or_empty(partial(self.shared, ""), wire.SETTINGS_MOST)
                return wire.Reply(file, self._keys if joins else (), own, shared)
            case wire.GetShared():
                return wire.Reply(file, shared=await _read_or_empty(partial(self.shared, request.sha256), wire.SETTINGS_MOST))
            case wire.GetCopy():
                return wire.Reply(
                    file, shared=await _read_or_empty(partial(self.copy, request.uuid, request.sha256), wire.COPY_MOST)
                )
            case wire.GetEvents():
                return wire.Reply(file, events=await _read_or_empty(partial(self._events, request.wanted), wire.EVENTS_MOST))
            case _:
                return wire.Reply(file)

    async def _perform_rotation_step(self, rotation: wire.Rotation, token: Token | None) -> None:
        if self._keyring is None or token is not None:
            raise Refused("rotation", "only a node of the cluster may rotate its key")
        try:
            await run_in_thread(partial(self._keyring.perform_rotation_step, rotation))
        finally:
            self._keys = self._keyring.keys
        if rotation.step is wire.Step.RETIRE:
            self.tokens.revoke_all()  # otherwise an old token could be used to fetch the new key

    def _read_config_for_reply(self) -> wire.File:
        try:
            text = self._current()
            facts = read_facts(parse(text))
        except (CorolistenerError, OSError) as error:
            raise Refused("no-file", f"this node cannot read its own file: {error}") from None
        clock_ms = int(time.time() * 1000)
        hears = self._heard_nodes_or_empty()
        return wire.File(self._me, encoded(facts.cluster_name), facts.config_version, text, clock_ms, hears)

    def _heard_nodes_or_empty(self) -> tuple[NodeId, ...]:
        with contextlib.suppress(CorolistenerError, OSError):
            return self._hears()
        return ()


@contextlib.contextmanager
def _suspend_timeout(limit: asyncio.Timeout) -> Iterator[None]:
    """Do not count the time of this node's own work against the client."""
    clock = asyncio.get_running_loop().time
    left_s = (limit.when() or 0) - clock()
    limit.reschedule(None)
    try:
        yield
    finally:
        limit.reschedule(clock() + left_s)


async def _await_change(change: Awaitable[None], limit: asyncio.Timeout) -> None:
    """Wait for the change that a request asks for. Raises Refused."""
    limit.reschedule(asyncio.get_running_loop().time() + ADMIT_S)
    try:
        await change
    except RequestRefused as refused:
        raise Refused(refused.code, refused.why) from None
    except (ConfigError, EffectError) as error:
        raise Refused("failed", str(error)) from None


async def _read_or_empty(read: Callable[[], bytes], most: int) -> bytes:
    """Call `read` in a thread. Returns b"" if it fails, or if the result is longer than `most`."""
    with contextlib.suppress(CorolistenerError, OSError):
        found = await run_in_thread(read)
        return found if len(found) <= most else b""
    return b""


def _resolve_all(addresses: tuple[str, ...]) -> frozenset[Address]:
    """The IP addresses of all names. Raises OSError for an unknown name."""
    found = resolve_ring_addresses(addresses)
    unknown = [address for address, ips in found.items() if not ips]
    if unknown:
        raise OSError(0, f"the name {unknown[0]} is not known")
    return frozenset().union(*found.values())


def _open_listening_socket(ip: Address, port: int) -> socket.socket:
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
