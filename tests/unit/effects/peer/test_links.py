"""The daemon checks links to nodes that the core waits for, asks which nodes hear each other, and reports only changes."""

import asyncio
import threading

import pytest

from corolistener.core.model.config import ConfigId
from corolistener.core.protocol.events import Linked, LinksSurveyed
from corolistener.effects.peer import links
from corolistener.effects.peer.pull import Answered
from corolistener.errors import EffectError
from corolistener.ids import NodeId

N1, N2, N3 = NodeId(1), NodeId(2), NodeId(3)


@pytest.fixture
def corosync(monkeypatch: pytest.MonkeyPatch) -> list[NodeId | None]:
    """The nodes to which corosync has a link. If the list contains None, corosync does not answer."""
    connected: list[NodeId | None] = []

    def linked_nodes() -> tuple[NodeId, ...]:
        if None in connected:
            raise EffectError("links", "no answer")
        return tuple(node for node in connected if node is not None)

    monkeypatch.setattr(links, "linked_nodes", linked_nodes)
    return connected


def test_changes_are_told_and_a_corosync_without_an_answer_shows_no_life(corosync: list[NodeId | None]) -> None:
    told: list[Linked] = []
    awaited = [N2, N3]

    async def looks() -> None:
        watching = links.Links(lambda: awaited, told.append)
        await watching.poll_and_report()
        assert told == []
        corosync[:] = [N1, N3]
        await watching.poll_and_report()
        await watching.poll_and_report()
        assert told == [Linked((N3,))]
        corosync.append(None)
        await watching.poll_and_report()
        assert told[-1] == Linked(())
        corosync[:] = [N2, N3]
        await watching.poll_and_report()
        assert told[-1] == Linked((N2, N3))
        awaited.clear()
        await watching.poll_and_report()
        assert told[-1] == Linked(())

    asyncio.run(looks())


def test_other_nodes_get_the_last_links_while_corosync_is_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    free, asked = threading.Event(), list[int]()

    def linked_nodes() -> tuple[NodeId, ...]:
        asked.append(1)
        assert free.wait(60)
        return (N1, N2)

    monkeypatch.setattr(links, "linked_nodes", linked_nodes)
    monkeypatch.setattr(links, "FRESH_S", 60)
    monkeypatch.setattr(links, "STALE_S", 3600)
    recent = links.RecentLinks()
    free.set()
    assert recent() == (N1, N2)
    free.clear()
    monkeypatch.setattr(links, "FRESH_S", 0.01)
    assert [recent() for _ in range(5)] == [(N1, N2)] * 5
    assert len(asked) <= 2, "a corosync that hangs costs one thread"
    monkeypatch.setattr(links, "STALE_S", 0)
    assert recent() == ()
    free.set()


def test_a_corosync_that_is_down_has_no_last_links(corosync: list[NodeId | None], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(links, "FRESH_S", 60)
    recent = links.RecentLinks()
    corosync[:] = [N1]
    assert recent() == (N1,)
    corosync[:] = [None]
    with pytest.raises(EffectError):
        recent()


def test_a_survey_has_the_own_links_or_the_nodes_that_answer(corosync: list[NodeId | None]) -> None:
    told: list[LinksSurveyed] = []
    answers = [Answered("192.0.2.3", N3, ConfigId(1), b"", N2, hears=(N1, N2))]

    async def looks() -> None:
        survey = links.Survey(N2, lambda: True, lambda: answers, told.append)
        corosync[:] = [N3]
        await survey.poll_and_report()
        await survey.poll_and_report()
        assert told == [LinksSurveyed(((N2, (N3,)), (N3, (N1, N2))))]
        corosync[:] = [None]
        answers.append(Answered("192.0.2.1", N1, ConfigId(1), b"", N2, hears=(N3,)))
        await survey.poll_and_report()
        assert told[1:] == [LinksSurveyed(((N1, (N3,)), (N2, (N1, N3)), (N3, (N1, N2))))]

    asyncio.run(looks())
