"""Tests how a node queries the event store of another node."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from corolistener.effects.store.database import Database
from corolistener.effects.store.reader import Wanted
from corolistener.effects.store.record import Limits
from corolistener.effects.store.sharing import MOST, Newest, answer_remote_query, decode_answer, encode_query
from corolistener.errors import PeerError
from corolistener.wire.pull import EVENTS_MOST

from .test_store import row


def question(wanted: Wanted) -> bytes:
    return encode_query(Newest(wanted))


def test_the_newest_events_are_sent_as_far_as_they_fit(tmp_path: Path) -> None:
    place, count = str(tmp_path / "store.db"), MOST + 10
    database = Database(place, Limits(36_500, 100_000))
    database.insert_and_trim([row(number, vm="web" if number < 3 else None) for number in range(1, count + 1)])
    few = decode_answer(answer_remote_query(place, question(Wanted(until=datetime(2026, 1, 1, tzinfo=UTC), vm="web"))))
    assert ([each["number"] for each in few.events], few.complete) == ([1, 2], True)
    assert few.events[0]["time"] == datetime.fromtimestamp(1, UTC)
    many = decode_answer(answer_remote_query(place, question(Wanted())))
    assert ([each["number"] for each in many.events], many.complete) == (list(range(11, count + 1)), False)
    database.insert_and_trim([row(number, fields={"why": f"{number**400}"}) for number in range(count + 1, count + 501)])
    packed = answer_remote_query(place, question(Wanted()))
    assert EVENTS_MOST / 4 < len(packed) <= EVENTS_MOST
    assert decode_answer(packed).events[-1]["number"] == count + 500
    database.close()


@pytest.mark.parametrize("wrong", [b"", b"x", b"\x91\x01"])
def test_bad_bytes_raise_only_a_peer_error(tmp_path: Path, wrong: bytes) -> None:
    with pytest.raises(PeerError):
        decode_answer(wrong)
    with pytest.raises(PeerError):
        answer_remote_query(str(tmp_path / "store.db"), wrong)


def test_bytes_that_are_not_text_do_not_keep_a_node_from_answering(tmp_path: Path) -> None:
    place = str(tmp_path / "store.db")
    Database(place, Limits(36_500, 1000)).insert_and_trim([row(1, fields={"why": "B\udcfcro"})])
    assert decode_answer(answer_remote_query(place, question(Wanted()))).events[0]["fields"] == {"why": "B\\udcfcro"}
