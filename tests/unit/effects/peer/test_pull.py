"""Tests which file `config pull` installs, from which node it comes, and that an attacker cannot influence the choice."""

import asyncio
import socket
import threading
from pathlib import Path
from typing import Any

import pytest

from corolistener.confchange.reading import config_id
from corolistener.effects.peer import removal
from corolistener.effects.peer.pull import Pull, Pulled, pull_and_install, receive_frame
from corolistener.errors import EffectError
from corolistener.ids import NodeId
from corolistener.wire import pull as wire
from unit.effects.conffiles import conf, mount_small, names
from unit.effects.conftest import in_mounts_of_its_own
from unit.effects.pullers import KEY, OTHER_KEY, Asking, Stranger, address, greeted, request, text

AUTHKEY = wire.Key("authkey", b"c" * 128)


@pytest.fixture
def asking(tmp_path: Path) -> Asking:
    return Asking(tmp_path)


# Which file is chosen.


def test_the_highest_version_wins_and_is_installed(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        for node, version in ((2, 6), (3, 8), (4, 7), (5, 4)):
            await asking.node(node, text(version))
        result = await asking.pull()
        assert result.result is Pulled.INSTALLED
        assert (result.local, result.chosen) == (config_id(text(5)), config_id(text(8)))
        assert [(answer.node, answer.id.version) for answer in result.answers] == [(2, 6), (3, 8), (4, 7), (5, 4)]
        assert (result.failures, result.warnings, result.keys) == ((), (), ())

    asking.run(scene)
    assert asking.conf.read_bytes() == text(8)
    assert names(asking.directory) == ["corosync.conf", "corosync.conf.5", "key"]


def test_nothing_newer_changes_nothing(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        for node in (2, 3, 4, 5):
            await asking.node(node, text(5))
        result = await asking.pull()
        assert (result.result, result.warnings, len(result.answers)) == (Pulled.CURRENT, (), 4)

    asking.run(scene)
    assert names(asking.directory) == ["corosync.conf", "key"]


@pytest.mark.parametrize(
    ("other", "warning"),
    [
        (text(4), "the file here has version 5, the newest elsewhere 4"),
        (text(5, more="# x\n"), "the file from 127.0.0.2 has version 5 as well, but other content: the local file is kept"),
    ],
)
def test_what_is_not_newer_is_only_warned_of(asking: Asking, other: bytes, warning: str) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, other)
        result = await asking.pull()
        assert (result.result, result.warnings) == (Pulled.CURRENT, (warning,))

    asking.run(scene)
    assert asking.conf.read_bytes() == text(5)


def test_by_force_what_is_not_newer_is_taken(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, text(4))
        assert (await asking.pull(force=True)).result is Pulled.INSTALLED

    asking.run(scene)
    assert asking.conf.read_bytes() == text(4)
    assert (asking.directory / "corosync.conf.5").read_bytes() == text(5)


def test_of_two_contents_that_of_most_nodes_is_taken(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, text(6, more="# alone\n"))
        for node in (3, 4):
            await asking.node(node, text(6))
        result = await asking.pull()
        assert result.chosen == config_id(text(6))
        assert result.warnings == ("version 6 has 2 variants in the cluster: using the file from 127.0.0.3",)

    asking.run(scene)


def test_a_newest_file_without_this_node_is_refused_and_no_older_one_taken(asking: Asking) -> None:
    """corosync exits if a node joins with an outdated config version, so installing an older file would not help."""

    async def scene(asking: Asking) -> None:
        await asking.node(2, text(6))
        await asking.node(3, conf(7, nodes=((2, address(2), 3), (3, address(3), 2))))
        result = await asking.pull()
        assert result.result is Pulled.REFUSED
        assert "no node in it has an address of this machine: was it removed from the cluster?" in result.warnings[0]

    asking.run(scene)
    assert names(asking.directory) == ["corolistener-removed", "corosync.conf", "key"]
    path = asking.directory / "corosync.conf"
    assert "have removed this node" in removal.why_ledger_is_untrusted(path)
    path.write_text("# the file of a new join")
    assert not removal.why_ledger_is_untrusted(path)


def test_this_machine_s_node_is_found_by_its_address_even_under_another_id(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, conf(6, nodes=((2, address(2), 3), (9, address(1), 2))))
        result = await asking.pull()
        assert (result.result, result.answers[0].here) == (Pulled.INSTALLED, NodeId(9))

    asking.run(scene)


def test_a_file_that_corosync_would_refuse_is_not_installed(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        await asking.node(2, text(6).replace(b"version: 2", b"version: two", 1))
        result = await asking.pull()
        assert result.result is Pulled.REFUSED
        assert "version" in result.warnings[0]

    asking.run(scene)
    assert asking.conf.read_bytes() == text(5)


# Servers that are silent or malicious.


def test_nobody_there_is_no_error(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        server = await asking.node(2, text(6))
        await server.close()
        result = await asking.pull()
        assert (result.result, result.local) == (Pulled.UNANSWERED, config_id(text(5)))
        assert [place for place, _ in result.failures] == [address(node) for node in (2, 3, 4, 5)]
        assert {why for _, why in result.failures} == {"Connection refused"}

    asking.run(scene)
    assert asking.conf.read_bytes() == text(5)


def test_a_cluster_of_one_has_nobody_to_ask(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        asking.conf.write_bytes(text(5, nodes=1))
        result = await asking.pull()
        assert (result.result, result.failures) == (Pulled.CURRENT, ())

    asking.run(scene)


async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.read()


async def closing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    pass


def saying(*words: bytes) -> Stranger:
    """Return a server that sends these texts, and waits for data from the client after each one."""

    async def behave(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for word in words:
            writer.write(word)
            await reader.read(1)
        await reader.read()

    return behave


async def endless(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Announce an answer of the maximum length, and never stop sending."""
    writer.write(wire.frame(wire.new_greeting()) + wire.ANSWER_MOST.to_bytes(4, "big"))
    while True:
        writer.write(b"x" * 65536)
        await writer.drain()


async def trickling(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Send one byte at a time, so that the connection stays active but the answer never completes."""
    writer.write(wire.frame(wire.new_greeting()) + wire.ANSWER_MOST.to_bytes(4, "big"))
    while True:
        writer.write(b"x")
        await writer.drain()
        await asyncio.sleep(0.02)


def with_key(file: wire.File, secret: bytes = KEY.secret) -> Stranger:
    """Return a server that follows the protocol, and sends this file."""

    async def behave(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        greeting = wire.new_greeting()
        writer.write(wire.frame(greeting))
        sent = wire.read_sealed_request(await receive_frame(reader, wire.QUESTION_MOST))
        writer.write(wire.frame(wire.Channel(secret, greeting.nonce, sent.nonce).seal_reply(wire.Reply(file))))
        await reader.read()

    return behave


REFUSAL = wire.frame(wire.Refusal("x", "go\naway \x1b[31m"))


@pytest.mark.parametrize(
    ("behave", "why"),
    [
        (closing, "the connection was closed"),
        (saying(b"HTTP/1.1 400 Bad Request\r\n\r\n"), "not a frame of config pull: 1213486160 bytes announced"),
        (saying(wire.frame(wire.Greeting(bytes(wire.NONCE_BYTES)))), "its release is too old"),
        (saying(b"\0\0\0\x02\xc0\xc0"), "not a frame of config pull"),
        (saying(wire.frame(wire.new_greeting()), b"\xff\xff\xff\xff"), "not a frame of config pull"),
        (saying(wire.frame(wire.new_greeting()), wire.frame(wire.new_greeting())), "not a frame of config pull"),
        (saying(wire.frame(wire.new_greeting()), REFUSAL), "refused: go?away ?[31m"),
        (endless, "not a frame of config pull"),
        (with_key(wire.File(2, b"VMmanager", 99, text(99)), OTHER_KEY.secret), "the answer was not made with our key"),
        (with_key(wire.File(2, b"VMmanager", 99, text(7))), "the received file does not match the id in the answer"),
        (with_key(wire.File(2, b"other", 7, text(7, name="other"))), "a node of another cluster, 'other'"),
        (with_key(wire.File(2, b"VMmanager", 7, b"totem {\n")), "the file of 127.0.0.2:1: this section is never closed"),
    ],
)
def test_a_stranger_is_not_believed_and_an_honest_node_is(asking: Asking, behave: Stranger, why: str) -> None:
    async def scene(asking: Asking) -> None:
        asking.conf.write_bytes(text(5, nodes=3))
        await asking.node(3, text(6))
        await asking.stranger(address(2), behave)
        result = await asking.pull()
        assert (result.result, result.chosen) == (Pulled.INSTALLED, config_id(text(6)))
        assert [place for place, _ in result.failures] == [address(2)]
        assert result.failures[0][1].startswith(why)

    asking.run(scene)


@pytest.mark.parametrize("behave", [silent, trickling, saying(wire.frame(wire.new_greeting())[:10])])
def test_who_does_not_finish_in_time_is_left_behind(asking: Asking, behave: Stranger) -> None:
    async def scene(asking: Asking) -> None:
        asking.conf.write_bytes(text(5, nodes=3))
        await asking.node(3, text(6))
        await asking.stranger(address(2), behave)
        result = await asking.pull(timeout_s=5)  # node 3 must answer within the same time
        assert result.failures == ((address(2), "no answer in time"),)
        assert result.result is Pulled.INSTALLED

    asking.run(scene)


def test_a_recorded_answer_is_not_believed(asking: Asking) -> None:
    """A replayed answer is rejected, even with its original nonce, because it does not match the new request."""

    async def scene(asking: Asking) -> None:
        asking.conf.write_bytes(text(5, nodes=2))
        server = await asking.node(2, text(9))
        reader, writer = await asyncio.open_connection(address(2), asking.port)
        greeting = await greeted(reader)
        writer.write(request(KEY.secret, greeting, b"VMmanager"))
        recorded = await reader.read()
        assert len(recorded) > len(text(9))
        assert b"cluster_name" not in recorded
        writer.close()
        await server.close()
        await asking.stranger(address(2), saying(wire.frame(greeting), recorded))
        result = await asking.pull()
        assert result.failures == ((address(2), "the answer was not made with our key"),)

    asking.run(scene)
    assert asking.conf.read_bytes() == text(5, nodes=2)


def test_a_node_with_another_key_refuses_and_says_so(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        asking.conf.write_bytes(text(5, nodes=2))
        server = await asking.node(2, text(9), (OTHER_KEY,))
        result = await asking.pull()
        assert result.failures == ((address(2), "refused: the question was not made with this node's key"),)
        assert server.counts.answered == 0

    asking.run(scene)


def test_an_address_is_asked_while_another_of_the_same_node_is_silent(asking: Asking) -> None:
    """A broken link causes no delay, because the node answers over the other link."""

    async def scene(asking: Asking) -> None:
        first, second = address(2), "127.0.1.2"
        both = text(5, nodes=2).replace(b"ring0_addr: 127.0.0.2\n", b"ring0_addr: 127.0.0.2\n\t\tring1_addr: 127.0.1.2\n")
        asking.conf.write_bytes(both)
        await asking.node(2, text(6), at=(second,))
        await asking.stranger(first, silent)
        result = await asking.pull(timeout_s=100)
        assert (result.result, result.failures) == (Pulled.INSTALLED, ())
        assert result.answers[0].address == second

    asking.run(scene)


def test_a_name_that_nobody_knows_is_a_failure_of_that_node(asking: Asking) -> None:
    async def scene(asking: Asking) -> None:
        name = "n" * 64  # exceeds the maximum length of a DNS label, so no name server is queried
        asking.conf.write_bytes(text(5, nodes=3).replace(b"127.0.0.2", name.encode()))
        await asking.node(3, text(6))
        result = await asking.pull()
        assert (result.result, result.failures) == (Pulled.INSTALLED, ((name, "the name is not known"),))

    asking.run(scene)


def test_a_resolver_that_hangs_holds_up_nobody(asking: Asking, monkeypatch: pytest.MonkeyPatch) -> None:
    """A hanging name lookup delays neither the result of the pull nor the exit of the program."""
    hanging, let_go, real = threading.Event(), threading.Event(), socket.getaddrinfo

    def getaddrinfo(host: Any, *rest: Any, **more: Any) -> Any:
        if host == "n2.example":
            hanging.set()
            let_go.wait(60)
        return real("127.0.0.2" if host == "n2.example" else host, *rest, **more)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    asking.conf.write_bytes(text(5, nodes=2).replace(b"127.0.0.2", b"n2.example"))
    try:
        result = pull_and_install(Pull(asking.conf, [asking.key], timeout_s=0.3))
        assert hanging.wait(60)
    finally:
        let_go.set()
    assert (result.result, result.failures) == (Pulled.UNANSWERED, (("n2.example", "no answer in time"),))


@pytest.mark.privileged
def test_a_full_disk_is_the_world_s_and_the_file_stays(tmp_path: Path) -> None:
    def full() -> None:
        mount_small(tmp_path, 16 << 10)

        async def scene(asking: Asking) -> None:
            await asking.node(2, text(6, more="# long\n" * 3000))
            with pytest.raises(EffectError, match="No space left on device"):
                await asking.pull()

        asking = Asking(tmp_path)
        asking.run(scene)
        assert asking.conf.read_bytes() == text(5)

    in_mounts_of_its_own(full)


@pytest.mark.long
def test_the_answers_of_a_hundred_nodes_are_one_decision(asking: Asking, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = 100
    monkeypatch.setattr("corolistener.effects.peer.pull_server.CLIENT_S", 100)  # all servers share this process's one thread

    async def scene(asking: Asking) -> None:
        asking.conf.write_bytes(text(5, nodes=nodes))
        for node in range(2, nodes + 1):
            await asking.node(node, text(5 + node % 7, nodes=nodes))
        result = await asking.pull(timeout_s=100)
        assert result.chosen == config_id(text(11, nodes=nodes))
        assert (len(result.answers), result.failures) == (nodes - 1, ())

    asking.run(scene)


def test_what_is_asked_says_nothing_of_the_key(asking: Asking) -> None:
    """Records everything that the client sends to any server."""
    heard = bytearray()

    async def listening(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(wire.frame(wire.new_greeting()))
        heard.extend(await reader.read(4096))

    async def scene(asking: Asking) -> None:
        await asking.stranger(address(2), listening)
        await asking.pull(source=address(2))

    asking.run(scene)
    assert b"request" in heard
    assert b"VMmanager" not in heard
    assert KEY.secret[:8] not in heard
