"""Test helpers for `config pull`: well-behaved and malicious servers on the loopback device, and a client node."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from corolistener.effects.peer.pull import Pull, PullResult, pull_and_install, receive_frame
from corolistener.effects.peer.pull_server import PullServer
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.wire import pull as wire

from .conffiles import conf

KEY = wire.Key("key", b"k" * 32)
OTHER_KEY = wire.Key("key", b"x" * 32)
Stranger = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def address(node: int) -> str:
    """Return the address of a node. This machine is node 1, because only 127.0.0.1 is configured on an interface."""
    return f"127.0.0.{node}"


def text(version: int, nodes: int = 5, name: str = "VMmanager", more: str = "") -> bytes:
    """Return a corosync.conf with the nodes 1 to `nodes`."""
    return conf(version, name, tuple((node, address(node), 100 - node) for node in range(1, nodes + 1)), more)


@dataclass
class Asking:
    """The client (node 1): a directory with its corosync.conf and key, and the servers that it can query."""

    directory: Path
    port: int = 0
    stack: AsyncExitStack = field(default_factory=AsyncExitStack)

    def __post_init__(self) -> None:
        self.conf.write_bytes(text(5))
        self.key.write_bytes(KEY.secret)
        self.key.chmod(0o600)

    @property
    def conf(self) -> Path:
        return self.directory / "corosync.conf"

    @property
    def key(self) -> Path:
        return self.directory / "key"

    @property
    def authkey(self) -> Path:
        return self.directory / "authkey"

    async def node(
        self,
        node: int,
        file: bytes | Callable[[], bytes],
        keys: tuple[wire.Key, ...] = (KEY,),
        at: tuple[str, ...] = (),
    ) -> PullServer:
        """Start a real pull server that serves the given file. The first server picks the port that all servers use."""
        server = PullServer(NodeId(node), keys, file if callable(file) else lambda: file)
        places = await server.start(at or (address(node),), self.port)
        self.port = places[0][1]
        self.stack.push_async_callback(server.close)
        return server

    async def stranger(self, at: str, behave: Stranger) -> None:
        """Start a fake server that listens on a node's address."""

        async def client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                await behave(reader, writer)
            except (EOFError, OSError):
                pass
            finally:
                writer.transport.abort()

        server = await asyncio.start_server(client, at, self.port, reuse_address=True)
        self.port = server.sockets[0].getsockname()[1]
        self.stack.callback(server.close)

    async def pull(self, source: str = "", token: str = "", force: bool = False, timeout_s: float = 20) -> PullResult:
        """Run `config pull`. The timeout is never reached unless the test sets a short one."""
        paths = (self.key, self.authkey)
        wanted = Pull(self.conf, paths, self.port, source, token, force, timeout_s)
        return await run_in_thread(lambda: pull_and_install(wanted))

    def run(self, scene: Callable[["Asking"], Awaitable[None]]) -> None:
        """Run the test coroutine, then stop all servers."""

        async def play() -> None:
            async with self.stack:
                await scene(self)

        asyncio.run(asyncio.wait_for(play(), 120))


async def connect(asking: Asking, node: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a client connection that is closed when the test coroutine finishes."""
    reader, writer = await asyncio.open_connection(address(node), asking.port)
    asking.stack.callback(writer.transport.abort)
    return reader, writer


async def greeted(reader: asyncio.StreamReader) -> wire.Greeting:
    return wire.read_greeting(await receive_frame(reader, wire.GREETING_MOST))


def request(secret: bytes, greeting: wire.Greeting, cluster: bytes = b"", token_id: bytes = b"") -> bytes:
    """Return the frame that asks for corosync.conf."""
    return wire.frame(wire.new_client_channel(secret, greeting, token_id).seal_request(wire.GetFile(cluster)))


async def replied(reader: asyncio.StreamReader) -> wire.SealedReply | wire.Refusal:
    return msgspec.msgpack.decode(await receive_frame(reader, wire.ANSWER_MOST), type=wire.SealedReply | wire.Refusal)
