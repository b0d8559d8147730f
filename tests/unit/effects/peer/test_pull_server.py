"""The server of `config pull`: clients without the key get no data, use few resources, and cannot block other clients."""

import asyncio
import socket
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest
from gate import examples
from hypothesis import given, settings
from hypothesis import strategies as st

from corolistener.effects.peer import pull_server
from corolistener.effects.peer.join_tokens import TOKEN_S, Tokens
from corolistener.effects.peer.pull import Newcomer, Pull, Pulled, TermsFirst, ask_removal, pull_and_install
from corolistener.effects.peer.pull_server import CLIENTS_MOST, PullServer
from corolistener.errors import ConfigError, EffectError, RequestRefused
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.wire import pull as wire
from unit.effects.conftest import Station, eventually
from unit.effects.pullers import KEY, OTHER_KEY, Asking, address, connect, greeted, replied, request, text

SECRET_LINE = b"# known to members only\n"
FILE = text(6, nodes=2, more=SECRET_LINE.decode())


@pytest.fixture
def asking(tmp_path: Path) -> Asking:
    place = Asking(tmp_path)
    place.conf.write_bytes(text(5, nodes=2))
    return place


async def assert_serving(asking: Asking) -> None:
    """Check that a legitimate client gets an answer."""
    asking.conf.write_bytes(text(5, nodes=2))
    assert (await asking.pull()).result is Pulled.INSTALLED


# Which clients get the file.


async def refused_code(asking: Asking, secret: bytes, token_id: bytes = b"") -> str:
    """Return the error code for a client with this secret, and check that the client receives no part of the file."""
    reader, writer = await connect(asking, 2)
    writer.write(request(secret, await greeted(reader), b"", token_id))
    return await code_of_refusal(reader)


async def code_of_refusal(reader: asyncio.StreamReader) -> str:
    reply = await replied(reader)
    assert isinstance(reply, wire.Refusal)
    assert await reader.read() == b""
    return reply.code


def test_whoever_has_another_key_gets_nothing(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        for secret in (OTHER_KEY.secret, KEY.secret[:-1], b"", KEY.secret + b"k"):
            assert await refused_code(asking, secret) == "other-key"
        assert (server.counts.answered, server.counts.failed) == (0, 4)
        assert server.counts.why == "127.0.0.1: the question was not made with this node's key"

    asking.run(scene)


def test_a_recorded_question_gets_nothing(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        reader, writer = await connect(asking, 2)
        question = request(KEY.secret, await greeted(reader), b"VMmanager")
        writer.write(question)
        assert isinstance(await replied(reader), wire.SealedReply)
        reader, writer = await connect(asking, 2)
        await greeted(reader)
        writer.write(question)
        assert await code_of_refusal(reader) == "other-key"
        assert server.counts.answered == 1

    asking.run(scene)


def test_no_two_connections_have_the_same_nonce(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, FILE)
        nonces = set()
        for _ in range(20):
            reader, writer = await connect(asking, 2)
            nonces.add((await greeted(reader)).nonce)
            writer.close()
        assert len(nonces) == 20

    asking.run(scene)


def test_an_unknown_token_is_refused_even_with_the_right_key(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, FILE)
        for token_id in (b"12345678", wire.token_id(KEY.secret)):
            assert await refused_code(asking, KEY.secret, token_id) == "bad-token"

    asking.run(scene)


def test_a_wrong_guess_does_not_use_a_token_up(asking: Asking) -> None:
    """The token's id is sent unencrypted, so a program that knows only the id must not be able to use up the token."""

    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        token = server.tokens.create_token()
        heard = wire.token_id(wire.parse_token(token))
        assert await refused_code(asking, OTHER_KEY.secret, heard) == "other-key"
        assert (await asking.pull(source=address(2), token=token)).result is Pulled.INSTALLED

    asking.run(scene)


@pytest.mark.parametrize("error", [ConfigError("corosync.conf", 0, "gone"), OSError(5, "Input/output error")])
def test_a_node_that_cannot_read_its_file_says_so_and_keeps_the_token(asking: Asking, error: Exception) -> None:
    broken = [True]

    def current() -> bytes:
        if broken[0]:
            raise error
        return FILE

    async def scene(asking: Asking) -> None:
        server = await asking.node(2, current)
        token = server.tokens.create_token()
        result = await asking.pull(source=address(2), token=token)
        assert result.failures[0][1].startswith("refused: this node cannot read its own file: ")
        broken[0] = False
        assert (await asking.pull(source=address(2), token=token)).result is Pulled.INSTALLED

    asking.run(scene)


def test_a_file_that_is_none_is_not_sent(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, b"totem {\n")
        assert (await asking.pull()).failures[0][1].startswith("refused: this node cannot read its own file: ")

    asking.run(scene)


def test_the_file_of_the_moment_is_sent(asking: Asking) -> None:
    files = [text(6, nodes=2), text(7, nodes=2)]

    async def scene(asking: Asking) -> None:
        await asking.node(2, lambda: files.pop(0))
        assert [(await asking.pull()).answers[0].id.version for _ in range(2)] == [6, 7]

    asking.run(scene)


def test_the_longest_file_there_may_be_is_sent_whole(asking: Asking) -> None:
    longest = text(6, nodes=2)
    lines = (wire.TEXT_MOST - len(longest)) // 100
    longest += (b"#" * 99 + b"\n") * lines

    async def scene(asking: Asking) -> None:
        await asking.node(2, longest)
        assert (await asking.pull()).result is Pulled.INSTALLED

    asking.run(scene)
    assert asking.conf.read_bytes() == longest


def test_a_slow_first_decryption_does_not_use_up_the_clients_time(asking: Asking, monkeypatch: pytest.MonkeyPatch) -> None:
    opened = wire.Channel.open_request

    def slowly(*args: object) -> object:
        time.sleep(pull_server.CLIENT_S)
        return opened(*args)

    monkeypatch.setattr(wire.Channel, "open_request", slowly)

    async def scene(asking: Asking) -> None:
        await asking.node(2, FILE)
        assert (await asking.pull()).result is Pulled.INSTALLED

    asking.run(scene)


def test_slow_terms_do_not_use_up_the_clients_time(asking: Asking) -> None:
    """The terms need several answers of LVM."""

    def slowly(_: wire.Newcomer) -> wire.Terms:
        time.sleep(pull_server.CLIENT_S)
        return wire.Terms()

    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        server.terms = slowly
        token = server.tokens.create_token(1)
        who = Newcomer((), "fresh", "3.1.7")
        wanted = Pull(asking.conf, (asking.key,), asking.port, address(2), token, timeout_s=20, newcomer=who, asks_terms=True)
        with pytest.raises(TermsFirst):
            await run_in_thread(lambda: pull_and_install(wanted))

    asking.conf.unlink()
    asking.key.unlink()
    asking.run(scene)


# Clients without the key.


def test_more_idle_connections_than_places_keep_nobody_out(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        idle = [await connect(asking, 2) for _ in range(3 * CLIENTS_MOST)]
        for reader, _ in idle:
            await greeted(reader)
        await assert_serving(asking)
        assert server.counts.displaced == 2 * CLIENTS_MOST + 1
        gone = [reader for reader, _ in idle if reader.at_eof() or reader.exception()]
        assert gone == [reader for reader, _ in idle[: len(gone)]]
        await eventually(lambda: sum(reader.at_eof() or bool(reader.exception()) for reader, _ in idle) > len(idle) // 2)

    asking.run(scene)


def test_a_connection_that_says_nothing_is_closed(asking: Asking, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pull_server, "CLIENT_S", 0.05)

    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        reader, _ = await connect(asking, 2)
        await greeted(reader)
        assert await reader.read() == b""
        assert server.counts.why == "127.0.0.1: not finished in time"

    asking.run(scene)


def test_a_client_that_does_not_read_is_closed(station: Callable[[], Station], monkeypatch: pytest.MonkeyPatch) -> None:
    """The answer does not fit into the socket buffers, which are small in this namespace."""
    monkeypatch.setattr(pull_server, "CLIENT_S", 0.3)
    there = station()
    for buffer in ("tcp_wmem", "tcp_rmem"):
        there.set(f"ipv4/{buffer}", "4096 4096 4096")

    async def scene() -> None:
        server = PullServer(NodeId(2), (KEY,), lambda: FILE + b"# x\n" * 120_000)
        ((_, port),) = await server.start([address(2)], 0)
        client, loop = socket.socket(), asyncio.get_running_loop()
        client.setblocking(False)
        with client:
            await loop.sock_connect(client, (address(2), port))
            greeting = wire.read_greeting((await loop.sock_recv(client, 4096))[wire.LENGTH_BYTES :])
            await loop.sock_sendall(client, request(KEY.secret, greeting, b""))
            await eventually(lambda: server.counts.failed == 1)
        assert server.counts.why == "127.0.0.1: not finished in time"
        await server.close()

    there.run(scene())


@pytest.mark.parametrize(
    "words",
    [
        b"",
        b"\0",
        b"GET / HTTP/1.1\r\n\r\n",
        b"\xff\xff\xff\xff" + b"x" * 100_000,
        (wire.QUESTION_MOST + 1).to_bytes(4, "big") + b"x" * (wire.QUESTION_MOST + 1),
        b"\0\0\0\0",
        b"\0\0\0\x05hello",
        b"\0\0\x04\0" + b"\x91" * 1024,
        pytest.param(wire.frame(wire.new_greeting()), id="greeting"),  # its nonce differs in every process
    ],
)
def test_nonsense_ends_that_connection_only(asking: Asking, words: bytes) -> None:
    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        bystander = await connect(asking, 2)
        greeting = await greeted(bystander[0])
        reader, writer = await connect(asking, 2)
        await greeted(reader)
        writer.write(words)
        if not words[4:]:
            writer.write_eof()
        await eventually(lambda: server.counts.failed == 1)
        bystander[1].write(request(KEY.secret, greeting, b""))
        assert isinstance(await replied(bystander[0]), wire.SealedReply)
        await assert_serving(asking)

    asking.run(scene)


@settings(max_examples=examples(20), deadline=None)
@given(st.lists(st.binary(max_size=200), min_size=10, max_size=30))
def test_any_bytes_of_any_number_of_strangers_change_nothing(noise: list[bytes]) -> None:
    async def scene() -> None:
        server = PullServer(NodeId(2), (KEY,), lambda: FILE)
        ((_, port),) = await server.start([address(2)], 0)
        for words in noise:
            reader, writer = await asyncio.open_connection(address(2), port)
            writer.write(words)
            writer.write_eof()
            assert b"VMmanager" not in await read_all(reader)
            writer.close()
        assert server.counts.answered == 0
        reader, writer = await asyncio.open_connection(address(2), port)
        writer.write(request(KEY.secret, await greeted(reader), b""))
        assert isinstance(await replied(reader), wire.SealedReply)
        writer.close()
        await server.close()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pull_server, "CLIENT_S", 600)  # a busy machine must not end the exchange
        asyncio.run(asyncio.wait_for(scene(), 600))


async def read_all(reader: asyncio.StreamReader) -> bytes:
    """Read until the connection is closed or reset."""
    found = b""
    try:
        while more := await reader.read(65536):
            found += more
    except ConnectionResetError:
        pass
    return found


def test_close_ends_what_is_open_and_frees_the_port(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        server = await asking.node(2, FILE)
        reader, _ = await connect(asking, 2)
        await greeted(reader)
        await server.close()
        assert await read_all(reader) == b""
        with pytest.raises(OSError):
            await asyncio.open_connection(address(2), asking.port)
        await asking.node(2, FILE)
        await assert_serving(asking)

    asking.run(scene)


# Addresses and ports.


def test_a_port_in_use_is_said_and_nothing_is_left_listening(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(3, FILE)
        server = PullServer(NodeId(2), (KEY,), lambda: FILE)
        with pytest.raises(EffectError, match=f"pull: cannot listen on port {asking.port}: Address already in use"):
            await server.start([address(2), address(3)], asking.port)
        with pytest.raises(OSError):
            await asyncio.open_connection(address(2), asking.port)

    asking.run(scene)


def test_a_name_that_nobody_knows_is_said(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        server = PullServer(NodeId(2), (KEY,), lambda: FILE)
        with pytest.raises(EffectError, match=r"the name n{64} is not known"):
            await server.start(["n" * 64, address(2)], 0)

    asking.run(scene)


def test_only_the_addresses_given_are_listened_on(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, FILE)
        for other in (1, 3):
            with pytest.raises(OSError):
                await asyncio.open_connection(address(other), asking.port)

    asking.run(scene)


def test_an_address_that_comes_later_is_served(station: Callable[[], Station]) -> None:
    """IPv4 and IPv6 on the default port. The daemon may start before the network is configured."""
    there = station()

    async def scene() -> None:
        server = PullServer(NodeId(2), (KEY,), lambda: FILE)
        places = await server.start(["10.7.0.2", "fd00:7::2"])
        assert sorted(places) == [("10.7.0.2", wire.PORT), ("fd00:7::2", wire.PORT)]
        await asyncio.to_thread(there.ip, "addr add 10.7.0.2/32 dev lo", "addr add fd00:7::2/128 dev lo nodad")
        for ip, port in places:
            reader, writer = await asyncio.open_connection(ip, port)
            writer.write(request(KEY.secret, await greeted(reader), b""))
            assert isinstance(await replied(reader), wire.SealedReply)
            writer.close()
        await server.close()

    there.run(scene())


# Tokens.


def secret(tokens: Tokens, token: bytes) -> bytes | None:
    """Look up the id of `token`, and return the matching stored token."""
    found = tokens.find_valid(wire.token_id(token))
    return found.secret if found is not None else None


def test_a_token_that_adds_nodes_is_good_for_so_many() -> None:
    tokens = Tokens()
    token = wire.parse_token(tokens.create_token(adds=2))
    found = tokens.find_valid(wire.token_id(token))
    assert found is not None
    assert found.adds
    assert [tokens.spend(wire.token_id(token)) for _ in range(3)] == [True, True, False]


def test_a_machine_that_joins_is_checked_before_it_gets_anything(asking: Asking) -> None:
    """The token stays valid after a rejected join. The server adds a node only if the token permits adding nodes."""
    told: list[tuple[wire.Newcomer, bool]] = []

    async def admit(newcomer: wire.Newcomer, adds: bool) -> None:
        told.append((newcomer, adds))
        if not adds:
            raise RequestRefused("no-place", "not in the nodelist")

    async def scene(asking: Asking) -> None:
        server = await asking.node(2, text(6))
        server.admit = admit
        for adds in (0, 1):
            token = server.tokens.create_token(adds)
            who = Newcomer((), "fresh", "3.1.7")
            wanted = Pull(asking.conf, (asking.key,), asking.port, address(2), token, timeout_s=20, newcomer=who)
            result = await run_in_thread(lambda wanted=wanted: pull_and_install(wanted))
            if adds:
                assert result.result is Pulled.INSTALLED
            else:
                assert result.failures == ((address(2), "refused: not in the nodelist"),)
                assert server.tokens.find_valid(wire.token_id(wire.parse_token(token))) is not None

    asking.run(scene)
    assert [adds for _, adds in told] == [False, True]
    assert (told[0][0].name, told[0][0].corosync) == ("fresh", "3.1.7")
    assert told[0][0].ring == ("127.0.0.1",), "the address from which it asks"
    assert "127.0.0.1" in told[0][0].own


def test_a_node_that_has_left_is_removed_by_the_first_that_can(asking: Asking) -> None:
    """The first node rejects the removal, the second node performs it, and the third node is not asked."""
    told: list[tuple[int, int]] = []

    def dismissing(server: int, why: str) -> Callable[[NodeId, bool], Awaitable[None]]:
        async def dismiss(node: NodeId, added: bool) -> None:
            assert not added, "only a token limits it to nodes that were added"
            told.append((server, node))
            if why:
                raise RequestRefused("busy", why)

        return dismiss

    async def scene(asking: Asking) -> None:
        for number, why in ((2, "ask again"), (3, ""), (4, "")):
            (await asking.node(number, text(6))).dismiss = dismissing(number, why)
        wanted = Pull(asking.conf, (asking.key,), asking.port, timeout_s=20)
        await run_in_thread(lambda: ask_removal(wanted, NodeId(1)))

    asking.conf.write_bytes(text(6))
    asking.run(scene)
    assert told == [(2, 1), (3, 1)]


def test_a_join_that_fails_is_undone_with_its_token(asking: Asking) -> None:
    """Undoing a join does not consume a use of the token, and the answer contains no keys."""
    told: list[tuple[int, bool]] = []

    async def dismiss(node: NodeId, added: bool) -> None:
        told.append((node, added))

    async def scene(asking: Asking) -> None:
        member = await asking.node(2, text(6))
        member.dismiss = dismiss
        token = member.tokens.create_token(adds=1)
        wanted = Pull(asking.conf, (), asking.port, address(2), token, timeout_s=20)
        await run_in_thread(lambda: ask_removal(wanted, NodeId(1)))
        assert (member.counts.answered, member.counts.joined) == (1, 0)
        found = member.tokens.find_valid(wire.token_id(wire.parse_token(token)))
        assert found is not None
        assert found.uses == 1

    asking.run(scene)
    assert told == [(1, True)]


def test_a_token_lives_an_hour_and_is_used_once() -> None:
    now = [1000.0]
    tokens = Tokens(lambda: now[0])
    one, two = wire.parse_token(tokens.create_token()), wire.parse_token(tokens.create_token())
    now[0] += TOKEN_S - 1
    assert secret(tokens, one) == one
    assert tokens.spend(wire.token_id(one))
    assert not tokens.spend(wire.token_id(one))
    assert tokens.find_valid(wire.token_id(one)) is None
    assert secret(tokens, two) == two
    now[0] += 1
    assert tokens.find_valid(wire.token_id(two)) is None
    assert not tokens.spend(wire.token_id(two))


def test_a_token_survives_a_restart_but_not_its_use_its_hour_a_boot_or_the_key(tmp_path: Path) -> None:
    now, path = [1000.0], tmp_path / "join-tokens"

    def started(key: wire.Key = KEY, boot: str = "first") -> Tokens:
        server = PullServer(NodeId(2), (key,), lambda: FILE)
        server.tokens = Tokens(lambda: now[0])
        server.persist_tokens(path, boot)
        return server.tokens

    once, twice = wire.parse_token(started().create_token()), wire.parse_token(started().create_token(adds=2))
    assert path.stat().st_mode & 0o777 == 0o600
    assert (secret(started(), once), secret(started(), twice)) == (once, twice)
    assert started(boot="second").find_valid(wire.token_id(once)) is None
    assert started(OTHER_KEY).find_valid(wire.token_id(once)) is None
    assert [started().spend(wire.token_id(once)) for _ in range(2)] == [True, False]
    assert [started().spend(wire.token_id(twice)) for _ in range(3)] == [True, True, False]
    assert not path.exists()

    revoked = wire.parse_token(started().create_token())
    started().revoke_all()
    assert started().find_valid(wire.token_id(revoked)) is None
    path.write_bytes(b"\x92\xc4")  # cut by a crash
    late = wire.parse_token(started().create_token())
    now[0] += TOKEN_S
    assert started().find_valid(wire.token_id(late)) is None


def test_further_columns_in_the_file_of_tokens_are_ignored(tmp_path: Path) -> None:
    path = tmp_path / "join-tokens"
    token = wire.new_token()
    path.write_bytes(msgspec.msgpack.encode([b"scope", [[token, 2000.0, 2, True, True]]]))
    path.chmod(0o600)
    tokens = Tokens(lambda: 1000.0)
    tokens.load_and_persist_in(path, lambda: b"scope")
    assert tokens.spend(wire.token_id(token))
    assert msgspec.msgpack.decode(path.read_bytes()) == [b"scope", [[token, 2000.0, 1, True]]]


def test_a_token_serves_only_a_join(asking):
    async def scene(asking):
        server = await asking.node(2, FILE)
        token = wire.parse_token(server.tokens.create_token())
        reader, writer = await connect(asking, 2)
        writer.write(request(token, await greeted(reader), b"", wire.token_id(token)))
        await replied(reader)
        assert (server.counts.answered, server.counts.failed) == (0, 1)

    asking.run(scene)


def test_the_oldest_token_makes_way() -> None:
    tokens = Tokens()
    made = [wire.parse_token(tokens.create_token()) for _ in range(wire.TOKENS_MOST + 1)]
    assert tokens.find_valid(wire.token_id(made[0])) is None
    assert all(secret(tokens, token) == token for token in made[1:])
