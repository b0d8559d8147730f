"""Splits long ring messages into parts and reassembles them. A message is compressed, and each part fits into a small packet.

Like every ring message, a part begins with the magic bytes, the version and the type. Three numbers follow: the sender's
message number, the index of the part, and the total number of parts.
"""

import struct
import zlib
from typing import NamedTuple

from corolistener.errors import PeerError
from corolistener.ids import NodeId

SHORT_MOST = 340
"""Maximum size in bytes of an unsplit message or of one part. Together with a heartbeat and the overhead of corosync, knet and
encryption, this size fits a path MTU of 1000 bytes."""
LONG_MOST = 1 << 28
"""Maximum size in bytes of a reassembled message."""
HEAD = struct.Struct(">III")


class Part(NamedTuple):
    """One part of a long message. `at` is the zero-based index of the part, and `of` is the total number of parts."""

    number: int
    at: int
    of: int
    data: bytes

    @property
    def last(self) -> bool:
        return self.at == self.of - 1


def compress_and_split(data: bytes, number: int, head: bytes) -> list[bytes]:
    """Compress a message and split it into frames. Each frame begins with `head`."""
    packed = zlib.compress(data, 1)
    room = SHORT_MOST - len(head) - HEAD.size
    total = -(-len(packed) // room)
    return [head + HEAD.pack(number, at, total) + packed[at * room : (at + 1) * room] for at in range(total)]


def decode_part(body: bytes, sender: NodeId) -> Part:
    """Decode a part from the bytes after the head. Raises PeerError."""
    if len(body) < HEAD.size:
        raise PeerError(sender, f"a part of {len(body)} bytes")
    number, at, of = HEAD.unpack_from(body)
    if not at < of:
        raise PeerError(sender, f"part {at} of {of}")
    return Part(number, at, of, body[HEAD.size :])


def reassemble(chunks: list[bytes], sender: NodeId) -> bytes:
    """Reassemble a message from its chunks. Raises PeerError."""
    unpacking = zlib.decompressobj()
    try:
        data = unpacking.decompress(b"".join(chunks), LONG_MOST)
    except zlib.error as error:
        raise PeerError(sender, f"parts that do not fit together: {error}") from None
    if not unpacking.eof:
        raise PeerError(sender, f"the reassembled message is truncated, or is longer than {LONG_MOST} bytes")
    return data
