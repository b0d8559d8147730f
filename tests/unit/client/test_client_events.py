"""Events through the real server: the descriptor, callbacks, slow programs, and the client for asyncio."""

import asyncio
import inspect
import os
import pydoc
import select
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from corolistener import client
from corolistener.client import Client, ClientError, RequestRefused, aio
from corolistener.daemon.control.sessions import Request
from corolistener.wire.control.frames import QUEUED
from unit.daemon.serving import STATUS, Told, serving

LIMIT_S = 60
MASTER = {"event": "MASTER", "node": 2}
MESSAGE = {"event": "MESSAGES", "port": 7, "node": 1, "uid": 0, "data": ["YQ=="]}


@pytest.fixture
def handler() -> Told:
    return Told()


@pytest.fixture
def run_dir(tmp_path: Path, handler: Told) -> Iterator[str]:
    """Run a server that publishes an event whenever it receives a `plan` request."""
    with serving(str(tmp_path), handler) as server:

        async def published(request: Request) -> dict[str, Any]:
            for _ in range(request.args["times"]):
                server.sessions.publish_event({**request.args["event"], "pad": "x" * request.args["pad"]})
                await asyncio.sleep(0.001)
            return {}

        server.sessions.handlers["plan"] = published
        yield str(tmp_path)


@pytest.fixture
def session(run_dir: str) -> Iterator[Client]:
    with client.connect(run_dir, LIMIT_S) as session:
        session.subscribe()
        yield session


def publish(session: Any, event: dict[str, Any], times: int = 1, pad: int = 0) -> Any:
    return session.request("plan", {"event": event, "times": times, "pad": pad})


def readable(descriptor: int, timeout: float = 0) -> bool:
    return bool(select.select([descriptor], [], [], timeout)[0])


def test_the_descriptor_is_always_the_same_and_honest(session: Client, run_dir: str) -> None:
    descriptor = session.fileno()
    session.status()
    assert not readable(descriptor)
    publish(session, MASTER, 2)  # this call reads both events from the socket
    for _ in range(2):
        assert readable(descriptor)
        assert isinstance(session.next_event(0), client.Master)
    assert not readable(descriptor)
    with client.connect(run_dir, LIMIT_S) as other:
        publish(other, MASTER, pad=900_000)  # the event is larger than the socket buffer
    assert readable(descriptor, LIMIT_S)
    assert session.dispatch(lambda event: None) == 1
    assert (readable(descriptor), session.fileno()) == (False, descriptor)


def test_a_callback_may_make_requests_and_dispatch(session: Client) -> None:
    seen = []

    def callback(event: client.Event) -> None:
        seen.append((event.kind, session.status()["master"]))
        session.dispatch(callback)

    for event in (MASTER, MESSAGE, {"event": "OF_A_NEWER_DAEMON"}):
        publish(session, event)
    session.dispatch(callback)
    assert seen == [("MASTER", 7), ("MESSAGE", 7), ("OF_A_NEWER_DAEMON", 7)]


def test_receive_and_events_take_nothing_from_each_other(session: Client) -> None:
    for event in (MASTER, MESSAGE, MESSAGE):
        publish(session, event)
    assert session.receive(0).data == b"a"
    assert [event.kind for event in session.events(0)] == ["MASTER"]
    assert [session.receive(0) is None for _ in range(2)] == [False, True]


def test_a_slow_program_is_warned_and_then_learns_why_it_was_disconnected(session: Client, run_dir: str, handler: Told) -> None:
    def neglect(other: Client, events: int) -> None:
        publish(other, MASTER, 3, 100_000)
        other.status()  # the server answers only after it has filled the slow client's socket buffer
        publish(other, MASTER, events)

    with client.connect(run_dir, LIMIT_S) as other:
        neglect(other, QUEUED - 10)
        kinds = [session.next_event(LIMIT_S).kind for _ in range(3 + QUEUED - 10 + 1)]
        assert kinds.index("SLOW") <= 3
        assert handler.notes == []
        neglect(other, QUEUED + 1)
    with pytest.raises(ClientError, match="too slowly"):
        list(session.events(LIMIT_S))
    assert [(code, fields["pid"]) for code, fields in handler.notes] == [("control-slow", str(os.getpid()))]


@pytest.mark.parametrize(("port", "data"), [(0, b""), (256, b""), ("7", b""), (7, "text"), (7, bytes(65537))], ids=range(5))
def test_a_wrong_message_is_refused_at_once(session: Client, port: Any, data: Any) -> None:
    with pytest.raises(RequestRefused, match=r"^(port|data): "):
        session.send(port, data)


def test_tasks_share_a_session(run_dir: str) -> None:
    async def story() -> None:
        async with await aio.connect(run_dir, LIMIT_S) as session:
            await session.subscribe()
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(session.receive(), 0.01)
            waits = asyncio.gather(anext(session.events()), session.receive())
            assert await asyncio.gather(*(session.status() for _ in range(40))) == [STATUS] * 40
            await asyncio.gather(publish(session, MESSAGE), publish(session, MASTER))
            assert [each.kind for each in await waits] == ["MASTER", "MESSAGE"]
            left = asyncio.create_task(session.receive())
            await session.status()
        with pytest.raises(ClientError, match="closed"):
            await left

    asyncio.run(asyncio.wait_for(story(), LIMIT_S))


def test_both_clients_have_the_same_documented_methods() -> None:
    methods = {name for name in vars(Client) if not name.startswith("_")}
    assert {name for name in vars(aio.Client) if not name.startswith("_")} == methods - {"fileno", "dispatch"}
    assert all(inspect.getdoc(getattr(Client, name)) for name in methods)
    assert [name for name in methods - {"close", "request"} if name not in client.__doc__] == []
    assert "bind(self, port: int) -> None" in pydoc.plain(pydoc.render_doc(client)).replace("'", "")
