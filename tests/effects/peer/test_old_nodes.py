"""The encrypted protocol of `config pull`, and when the old protocol is still spoken."""

import asyncio
from pathlib import Path

import msgspec
import pytest

from corolistener.effects.peer import old_nodes
from corolistener.effects.peer.pull import TOO_OLD, Pull, Pulled, pull, receive
from corolistener.errors import PeerError
from corolistener.host.threads import detached
from corolistener.wire import pull as wire
from corolistener.wire import pull_old
from effects.pullers import KEY, OTHER_KEY, Asking, address, connect, greeted, replied, request, text

FILE = wire.File(2, b"VMmanager", 6, text(6, nodes=2))
REQUESTS = [
    wire.GetFile(b"c"),
    wire.GetSettings(b"c"),
    wire.GetShared(b"c", "a" * 64),
    wire.GetEvents(b"c", b"e" * wire.FILTER_MOST),
    wire.Join(b"c" * wire.NAME_MOST, wire.Newcomer(("a" * 64,) * 8, ("a" * 64,) * wire.OWN_MOST, "n" * 64, "v" * 32, 2**62)),
    wire.Remove(b"c", 3),
    wire.Rotate(b"c", wire.Rotation(wire.Step.OFFER, (wire.Key("authkey", b"new key " * 32),))),
]


@pytest.fixture
def asking(tmp_path: Path) -> Asking:
    place = Asking(tmp_path)
    place.conf.write_bytes(text(5, nodes=2))
    return place


def body(message):
    return wire.frame(message)[wire.LENGTH_BYTES :]


@pytest.mark.parametrize("asked", REQUESTS, ids=lambda each: type(each).__name__)
def test_a_request_opens_only_with_its_secret_in_its_connection(asked):
    channel = wire.client_channel(KEY.secret, wire.greeting(), b"12345678")
    sealed = channel.seal_request(asked)
    assert len(body(sealed)) <= wire.QUESTION_MOST
    assert msgspec.msgpack.encode(asked)[1:] not in body(sealed)
    assert channel.open_request(pull_old.read_question(body(sealed))) == asked
    for field in channel._fields:
        assert channel._replace(**{field: b"x" * 32}).open_request(sealed) is None
    with pytest.raises(PeerError, match="not made with our key"):
        channel.open_reply(body(wire.SealedReply(sealed.box)))


def test_the_longest_reply_fits_and_a_damaged_reply_is_refused():
    file = wire.File(2**32 - 1, b"n" * wire.NAME_MOST, 2**63, b"x" * wire.TEXT_MOST, 2**62, (2**32 - 1,) * wire.NODES_MOST)
    keys, settings = (wire.Key("k" * wire.NAME_MOST, b"s" * wire.KEY_MOST),) * wire.KEYS_MOST, b"s" * wire.SETTINGS_MOST
    reply, channel = wire.Reply(file, keys, settings, settings, old_nodes=file.hears), wire.Channel(KEY.secret, b"s", b"c")
    sent = body(channel.seal_reply(reply))
    assert len(sent) <= wire.ANSWER_MOST
    assert channel.open_reply(sent) == reply
    with pytest.raises(PeerError):
        channel.open_reply(sent[:-1] + bytes([sent[-1] ^ 1]))


async def old_server(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    greeting = wire.Greeting(wire.greeting().nonce)
    writer.write(wire.frame(greeting))
    question = pull_old.read_question(await receive(reader, wire.QUESTION_MOST))
    secret = bytes(wire.TOKEN_BYTES) if question.token_id else KEY.secret
    writer.write(wire.frame(pull_old.answer(secret, greeting, question, FILE, (KEY,))))
    await reader.read()


@pytest.mark.parametrize(("recorded", "spoken"), [(None, True), ([2], True), ([], False), ([7], False)])
def test_a_client_speaks_the_old_protocol_only_while_an_old_node_is_listed(asking, recorded, spoken):
    async def scene(asking):
        await asking.stranger(address(2), old_server)
        result = await asking.pull()
        assert result.failures == (() if spoken else ((address(2), TOO_OLD),))
        assert result.warnings == ((f"{address(2)}: an earlier release, so the old protocol was used",) if spoken else ())

    if recorded is not None:
        old_nodes.write(asking.conf, recorded)
    asking.run(scene)


def test_a_join_with_the_old_protocol_needs_the_operator(asking):
    async def scene(asking):
        await asking.stranger(address(2), old_server)
        token = wire.token_text(bytes(wire.TOKEN_BYTES))
        assert (await asking.pull(address(2), token)).failures == ((address(2), TOO_OLD),)
        wanted = Pull(asking.conf, (asking.key,), asking.port, address(2), token, old_protocol=True)
        assert (await detached(lambda: pull(wanted))).result is Pulled.INSTALLED
        assert old_nodes.read(asking.conf, None) == {2}

    asking.run(scene)


def test_a_machine_that_joins_learns_that_no_node_is_old(asking):
    async def scene(asking):
        server = await asking.node(2, FILE.text)
        await asking.pull(address(2), server.tokens.new())
        assert old_nodes.read(asking.conf, [2]) == set()

    asking.run(scene)


async def old_reply(asking, secret=KEY.secret, token_id=b"", mark=b""):
    reader, writer = await connect(asking, 2)
    greeting = await greeted(reader)
    question = pull_old.question(secret, greeting, b"", token_id, settings=True, mark=mark)
    writer.write(wire.frame(question))
    reply = pull_old.reply_in(await receive(reader, wire.ANSWER_MOST), secret, greeting, question)
    return reply.code if isinstance(reply, wire.Refusal) else (reply.keys, reply.settings)


def test_a_server_speaks_the_old_protocol_only_for_an_old_node_or_an_allowed_token(asking):
    async def scene(asking):
        server = await asking.node(2, FILE.text)
        server.combined = lambda: b"all settings"
        usual, allowed = wire.token_of(server.tokens.new()), wire.token_of(server.tokens.new(old=True))
        assert await old_reply(asking) == "old-protocol"
        assert await old_reply(asking, usual, wire.token_id(usual)) == "old-protocol"
        assert await old_reply(asking, allowed, wire.token_id(allowed)) == ((KEY,), b"all settings")
        server.old_nodes = frozenset({1})
        assert await old_reply(asking) == ((), b"all settings")
        assert await old_reply(asking, OTHER_KEY.secret) == "other-key"
        assert await old_reply(asking, mark=pull_old.CAPABLE) == "downgrade"

    asking.run(scene)


def test_a_token_serves_only_a_join(asking):
    async def scene(asking):
        server = await asking.node(2, FILE.text)
        token = wire.token_of(server.tokens.new())
        reader, writer = await connect(asking, 2)
        writer.write(request(token, await greeted(reader), b"", wire.token_id(token)))
        await replied(reader)
        assert (server.counts.answered, server.counts.failed) == (0, 1)

    asking.run(scene)
