"""Whatever a server sends, the client ends with a result or an OSError. Real servers are in tests/lab/rack."""

import asyncio
import contextlib
import os
import random

import pytest
from gate import examples

from corolistener.host.nfs.client import LAST_FRAGMENT, SIZE_AND_FILEID, Client, Server
from corolistener.host.nfs.xdr import Code, Op, encode_hyper, encode_opaque, encode_words

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a port below 1024")

ACCEPTED = encode_words(1, 0, 0, 0, 0)
OK = ACCEPTED + encode_words(0, 0, 1)
IN_SESSION = OK + encode_words(Op.SEQUENCE, 0) + bytes(36)
ON_FILE = IN_SESSION + encode_words(Op.PUTFH, 0)
HANDLE = encode_words(Op.GETFH, 0) + encode_opaque(b"handle")
REPLIES = [
    ACCEPTED + encode_words(Code.NOT_SAME),
    OK + encode_words(Op.EXCHANGE_ID, 0) + bytes(12),
    OK + encode_words(Op.CREATE_SESSION, 0) + bytes(16),
    IN_SESSION,
    IN_SESSION + encode_words(Op.PUTROOTFH, 0) + HANDLE,
    ON_FILE + encode_words(Op.LOOKUP, 0) + HANDLE,
    ON_FILE + encode_words(Op.GETATTR, 0, 1, SIZE_AND_FILEID) + encode_opaque(encode_hyper(4096) + encode_hyper(77)),
    ON_FILE + encode_words(Op.WRITE, 0, 4, 2),
    ON_FILE + encode_words(Op.READ, 0, 0) + encode_opaque(b"cell"),
]


def whole(reply):
    return encode_words(LAST_FRAGMENT | len(reply)) + reply


async def talk(replies, framed=whole, limit_s=60):
    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            for reply in replies:
                call = await reader.readexactly(int.from_bytes(await reader.readexactly(4)) - LAST_FRAGMENT)
                writer.write(framed(call[:4] + reply))

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        with contextlib.closing(Client(Server(*server.sockets[0].getsockname()), limit_s)) as client:
            known = await client.server_knows_client("n1")
            await client.begin_session("n1")
            file = await client.look_up_file("/beats")
            await client.write(file, 0, b"cell")
            return known, file.inode, await client.read(file, 0, 4)


@pytest.mark.parametrize("framed", [whole, lambda reply: encode_words(6) + reply[:6] + whole(reply[6:])])
def test_intact_replies_are_read(framed):
    assert asyncio.run(talk(REPLIES, framed)) == (True, 77, b"cell")


@pytest.mark.parametrize("sent", [encode_words(0xFFFFFFFF), bytes(1 << 17)], ids=["huge", "empty fragments"])
def test_a_reply_is_bounded(sent):
    with pytest.raises(OSError, match="too long"):
        asyncio.run(talk(REPLIES, lambda _: sent))


def test_silence_ends():
    with pytest.raises(OSError, match="does not answer"):
        asyncio.run(talk(REPLIES, lambda _: b"", limit_s=0.05))


def test_a_write_that_is_not_stable_has_failed():
    with pytest.raises(OSError, match="does not fit"):
        asyncio.run(talk([*REPLIES[:-2], ON_FILE + encode_words(Op.WRITE, 0, 4, 0)]))


def test_damaged_replies_are_refused_or_read():
    dice = random.Random(1)
    refused = 0
    for _ in range(examples(1000)):
        replies = [*REPLIES]
        place = dice.randrange(len(replies))
        at = dice.randrange(0, len(replies[place]), 4)
        word = dice.choice([b"", encode_words(1), encode_words(0xFFFFFFFF), dice.randbytes(4), dice.randbytes(3)])
        replies[place] = replies[place][:at] + word + dice.choice([b"", replies[place][at + 4 :]])
        try:
            assert len(asyncio.run(talk(replies))[2]) == 4
        except OSError:
            refused += 1
    assert refused > examples(1000) // 2
