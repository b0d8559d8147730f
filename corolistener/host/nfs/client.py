"""A connection to an NFS server that passes the block of an isolation. It opens no file, and takes no lock or delegation.

Every coroutine raises OSError, which includes TimeoutError.
"""

import asyncio
import contextlib
import errno
import os
import secrets
import socket
import struct
from typing import NamedTuple

from corolistener.host.nfs import xdr
from corolistener.host.nfs.xdr import Code, Op, Reader, Refused, User, encode_hyper, encode_opaque, encode_words

KERNEL_PORT = 665
"""The lowest source port of the kernel's client. Exports demand a port below 1024, and an isolation blocks those from here."""
OWN_PORTS = range(640, 664)
"""Without 664, which some management controllers intercept."""
DATA_MOST = 32 << 10
REPLY_MOST = 64 << 10
LAST_FRAGMENT = 1 << 31
UPDATE = 0x40000000
"""With this flag, EXCHANGE_ID should only examine the record of a known client. FreeBSD ignores it."""
NO_STATE = bytes(16)
FILE_SYNC = 2
SIZE_AND_FILEID = 1 << 4 | 1 << 20
SEQUENCE_RESULT = 36


class Server(NamedTuple):
    """An IPv4 address and a TCP port."""

    address: str
    port: int


class File(NamedTuple):
    handle: bytes
    size: int
    inode: int


class Client:
    """Has one call in flight at a time, for at most `limit_s`. It connects at the first call."""

    def __init__(self, server: Server, limit_s: float | None) -> None:
        self.limit_s = limit_s
        self.user = User()
        """Who reads and writes."""
        self._server = server
        self._socket: socket.socket | None = None
        self._id = b""
        self._session = b""
        self._sequence = 0

    def close(self) -> None:
        """Reset the connection, which also discards what was not sent."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    # -- clients and sessions

    async def server_knows_client(self, name: str) -> bool:
        """Return whether the server has a client of this name, and would believe that it has restarted.

        Some servers end that client's locks. So name a living client only after `trial.require_safe_server`.
        """
        try:
            await self._exchange_id(name, UPDATE)
        except Refused as error:
            if error.code not in (Code.NOENT, Code.NOT_SAME):
                raise
            return error.code == Code.NOT_SAME
        return False  # the server has taken the question for a new client

    async def begin_session(self, name: str) -> None:
        """Begin a session as a new boot of the client with this name. The server ends all that its former boot had."""
        found = await self._exchange_id(name, 0)
        self._id = found.read_fixed(8)
        channel = encode_words(0, REPLY_MOST, REPLY_MOST, 1024, 8, 1, 0)  # the sizes of messages, 8 operations, 1 slot
        no_callbacks = encode_words(0x40000000, 1, 0)
        create = (
            encode_words(Op.CREATE_SESSION) + self._id + encode_words(found.read_word(), 0) + channel + channel + no_callbacks
        )
        self._session = (await self._call_compound(User(), create)).expect_result(Op.CREATE_SESSION).read_fixed(16)
        self._sequence = 0
        await self._call_in_session(encode_words(Op.RECLAIM_COMPLETE, 0))

    async def renew_lease(self) -> None:
        """Renew the lease. Raises Refused if the session is gone."""
        await self._call_in_session()

    async def end_session(self) -> None:
        """Have the server forget this client. Otherwise it would wait for the client after its own next boot."""
        await self._call_compound(User(), encode_words(Op.DESTROY_SESSION) + self._session)
        await self._call_compound(User(), encode_words(Op.DESTROY_CLIENTID) + self._id)

    async def _exchange_id(self, name: str, flags: int) -> Reader:
        boot = secrets.token_bytes(8)
        exchange = encode_words(Op.EXCHANGE_ID) + boot + encode_opaque(os.fsencode(name)) + encode_words(flags, 0, 0)
        return (await self._call_compound(User(), exchange)).expect_result(Op.EXCHANGE_ID)

    # -- files

    async def look_up_file(self, path: str) -> File:
        """Look a path up, from the server's root. Symbolic links are not followed."""
        reply = await self._call_in_session(encode_words(Op.PUTROOTFH), encode_words(Op.GETFH))
        handle = reply.expect_result(Op.PUTROOTFH).expect_result(Op.GETFH).read_opaque()
        for name in filter(None, os.fsencode(path).split(b"/")):
            reply = await self._call_on_file(handle, encode_words(Op.LOOKUP) + encode_opaque(name), encode_words(Op.GETFH))
            handle = reply.expect_result(Op.LOOKUP).expect_result(Op.GETFH).read_opaque()
        reply = (await self._call_on_file(handle, encode_words(Op.GETATTR, 1, SIZE_AND_FILEID))).expect_result(Op.GETATTR)
        Reader(reply.read_fixed(4 * reply.read_word())).expect_words(SIZE_AND_FILEID)
        values = Reader(reply.read_opaque())
        return File(handle, size=values.read_hyper(), inode=values.read_hyper())

    async def read(self, file: File, offset: int, length: int) -> bytes:
        """Return exactly these bytes."""
        data = b""
        while len(data) < length:
            count = min(length - len(data), DATA_MOST)
            reply = await self._call_on_file(
                file.handle, encode_words(Op.READ) + NO_STATE + encode_hyper(offset + len(data)) + encode_words(count)
            )
            reply.expect_result(Op.READ).read_word()
            more = reply.read_opaque()
            if not 0 < len(more) <= count:
                raise OSError(f"it is smaller than {(offset + length) // 1024} KiB")
            data += more
        return data

    async def write(self, file: File, offset: int, data: bytes) -> None:
        """Return when the server has these bytes on stable storage."""
        reply = await self._call_on_file(
            file.handle,
            encode_words(Op.WRITE) + NO_STATE + encode_hyper(offset) + encode_words(FILE_SYNC) + encode_opaque(data),
        )
        reply.expect_result(Op.WRITE).expect_words(len(data), FILE_SYNC)

    async def _call_on_file(self, handle: bytes, *operations: bytes) -> Reader:
        return (await self._call_in_session(encode_words(Op.PUTFH) + encode_opaque(handle), *operations)).expect_result(
            Op.PUTFH
        )

    # -- calls

    async def _call_in_session(self, *operations: bytes) -> Reader:
        self._sequence += 1
        reply = await self._call_compound(
            self.user, encode_words(Op.SEQUENCE) + self._session + encode_words(self._sequence, 0, 0, 0), *operations
        )
        reply.expect_result(Op.SEQUENCE).read_fixed(SEQUENCE_RESULT)
        return reply

    async def _call_compound(self, user: User, *operations: bytes) -> Reader:
        xid = secrets.randbits(32)
        call = xdr.encode_compound(xid, user, operations)
        try:
            async with asyncio.timeout(self.limit_s):
                if self._socket is None:
                    self._socket = await _connect_from_own_port(self._server)
                await asyncio.get_running_loop().sock_sendall(self._socket, encode_words(LAST_FRAGMENT | len(call)) + call)
                return xdr.parse_reply(await _receive_record(self._socket), xid)
        except TimeoutError:
            raise TimeoutError(f"{self._server.address} does not answer") from None


async def _connect_from_own_port(server: Server) -> socket.socket:
    for port in secrets.SystemRandom().sample(OWN_PORTS, len(OWN_PORTS)):  # the server may still have the last connection
        with contextlib.ExitStack() as stack:
            connection = stack.enter_context(socket.socket())
            connection.setblocking(False)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                connection.bind(("", port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                continue
            await asyncio.get_running_loop().sock_connect(connection, server)
            stack.pop_all()
            return connection
    raise OSError(f"the TCP ports {OWN_PORTS[0]} to {OWN_PORTS[-1]} are in use")


async def _receive_record(connection: socket.socket) -> bytes:
    """Receive one reply. The marks count toward the limit, so that empty fragments end too."""
    record = b""
    room = REPLY_MOST
    while True:
        mark = int.from_bytes(await _receive_exactly(connection, 4))
        length = mark & ~LAST_FRAGMENT
        room -= 4 + length
        if room < 0:
            raise OSError("the server's reply is too long")
        record += await _receive_exactly(connection, length)
        if mark & LAST_FRAGMENT:
            return record


async def _receive_exactly(connection: socket.socket, length: int) -> bytes:
    data = b""
    while len(data) < length:
        more = await asyncio.get_running_loop().sock_recv(connection, length - len(data))
        if not more:
            raise OSError("the server has closed the connection")
        data += more
    return data
