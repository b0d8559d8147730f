"""Encodes the calls of NFSv4.1, and reads its replies (RFC 4506, RFC 5531, RFC 8881). Nothing here waits."""

import struct
from enum import IntEnum
from typing import NamedTuple

NFS_PROGRAM = 100_003
AUTH_SYS = 1


class Op(IntEnum):
    """The operations that the client uses."""

    GETATTR = 9
    GETFH = 10
    LOOKUP = 15
    PUTFH = 22
    PUTROOTFH = 24
    READ = 25
    WRITE = 38
    EXCHANGE_ID = 42
    CREATE_SESSION = 43
    DESTROY_SESSION = 44
    SEQUENCE = 53
    DESTROY_CLIENTID = 57
    RECLAIM_COMPLETE = 58


class Code(IntEnum):
    """The errors that the client tells apart, or that an operator is likely to see."""

    PERM = 1
    NOENT = 2
    ACCESS = 13
    DELAY = 10008
    GRACE = 10013
    CLID_INUSE = 10017
    NOT_SAME = 10027


class Refused(OSError):
    """The server has answered an operation with an error."""

    def __init__(self, code: int) -> None:
        name = next((f"NFS4ERR_{each.name}" for each in Code if each == code), f"the NFS error {code}")
        super().__init__(f"the server answers with {name}")
        self.code = code


class User(NamedTuple):
    """The credentials of a call. The kernel's client uses the default for its lease."""

    uid: int = 0
    gid: int = 0


def encode_words(*values: int) -> bytes:
    return struct.pack(f">{len(values)}I", *values)


def encode_hyper(value: int) -> bytes:
    return struct.pack(">Q", value)


def encode_opaque(data: bytes) -> bytes:
    return encode_words(len(data)) + data + bytes(-len(data) % 4)


def encode_compound(xid: int, user: User, operations: tuple[bytes, ...]) -> bytes:
    """Return the call for these operations."""
    header = encode_words(xid, 0, 2, NFS_PROGRAM, 4, 1)  # a call, RPC 2, NFS 4, COMPOUND
    credentials = encode_words(AUTH_SYS) + encode_opaque(
        encode_words(0) + encode_opaque(b"corolistener") + encode_words(user.uid, user.gid, 0)
    )
    no_verifier = encode_words(0, 0)
    arguments = encode_opaque(b"") + encode_words(1, len(operations))  # no tag, minor version 1
    return b"".join((header, credentials, no_verifier, arguments, *operations))


class Reader:
    """Reads a reply from its start to its end. Every method raises OSError if the reply is not what it must be."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def read_fixed(self, length: int) -> bytes:
        data = self._data[self._at : self._at + length]
        if len(data) != length:
            raise OSError("the server's reply is too short")
        self._at += length + -length % 4
        return data

    def read_word(self) -> int:
        return int.from_bytes(self.read_fixed(4))

    def read_hyper(self) -> int:
        return int.from_bytes(self.read_fixed(8))

    def read_opaque(self) -> bytes:
        return self.read_fixed(self.read_word())

    def expect_words(self, *values: int) -> None:
        if any(self.read_word() != value for value in values):
            raise OSError("the server's reply does not fit the call")

    def expect_result(self, operation: Op) -> "Reader":
        """Move to the result of the next operation, which must be this one."""
        self.expect_words(operation, 0)
        return self


def parse_reply(reply: bytes, xid: int) -> Reader:
    """Return a reader that stands at the first operation. Raises Refused if one has failed, and OSError."""
    reader = Reader(reply)
    reader.expect_words(xid, 1)
    if reader.read_word():
        raise OSError("the server rejects the credentials")
    reader.read_word()
    reader.read_opaque()  # the verifier
    if reader.read_word():
        raise OSError("the server does not accept calls of NFSv4")
    if code := reader.read_word():
        raise Refused(code)
    reader.read_opaque()  # the tag
    reader.read_word()
    return reader
