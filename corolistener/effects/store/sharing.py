"""Queries to a store, and their answers. Local and remote stores use the same queries. A remote query is sent with the protocol
of `config pull` (wire/pull). A store can contain the events of several nodes."""

import zlib
from contextlib import closing
from datetime import datetime

import msgspec

from corolistener.effects.store.reader import Past, Position, Reader, Row, Wanted
from corolistener.effects.store.record import CLUSTER_STATE, FAILURE, LOSS, escape_for_database, incident_sort_key
from corolistener.errors import PeerError
from corolistener.wire.pull import EVENTS_MOST

MOST = 2000
"""Maximum number of events that a node sends in one answer."""
OTHERS_MOST = 500
"""Maximum number of additional events that a node sends for an incident, besides the events with the requested codes."""
TEXT_MOST = 16 * 1024 * 1024
"""Maximum size in bytes of the events after decompression."""


class Newest(msgspec.Struct, frozen=True, tag="Newest"):
    """Asks for the newest events. `plain` leaves the internal codes out; 0.8.0 ignores it."""

    wanted: Wanted = msgspec.field(name="wanted")
    most: int = msgspec.field(name="most", default=MOST)
    plain: bool = msgspec.field(name="plain", default=False)


class Page(msgspec.Struct, frozen=True, tag="Page"):
    """Asks for the oldest events after a position. The answer has the newest of them first."""

    wanted: Wanted = msgspec.field(name="wanted")
    after: Position | None = msgspec.field(name="after")
    plain: bool = msgspec.field(name="plain")


class During(msgspec.Struct, frozen=True, tag="During"):
    """A query for each node's events during an incident.

    For each node, the queried period starts when the node detected the incident, or when the node rejoined afterwards.

    - `ms`: the length of the period in milliseconds, or None for all events up to now.
    - `codes`: the event codes that take priority if there are too many events.
    """

    incident: str = msgspec.field(name="incident")
    ms: int | None = msgspec.field(name="ms")
    codes: tuple[str, ...] = msgspec.field(name="codes")


class At(msgspec.Struct, frozen=True, tag="At"):
    """A query for the state of the cluster and of `vm` at `time`. Each node interprets `time` by its own clock."""

    time: datetime = msgspec.field(name="time")
    vm: str | None = msgspec.field(name="vm", default=None)


class Sent(msgspec.Struct, frozen=True, array_like=True):
    """The answer to a query.

    - `events`: the matching events. The least important come first, and are dropped first if the answer is too large.
    - `complete`: True if no events were omitted.
    """

    events: list[Row]
    complete: bool
    pasts: list[Past] = []


Question = Newest | Page | During | At
_question = msgspec.msgpack.Decoder(Question)
_sent = msgspec.msgpack.Decoder(Sent)


def encode_query(question: Question) -> bytes:
    """Encode a query for another node."""
    return msgspec.msgpack.encode(question)


def answer_remote_query(place: str, question: bytes) -> bytes:
    """Run another node's query on the store at `place`, and encode the answer. Raises PeerError, ConfigError, EffectError."""
    try:
        sent = run_query(place, _question.decode(question))
    except (msgspec.DecodeError, ValueError) as error:
        raise PeerError(0, f"invalid event query: {error}") from None
    for each in sent.events:  # MessagePack cannot carry bytes that are not UTF-8
        each["fields"] = {name: escape_for_database(value) for name, value in each["fields"].items()}
    while len(packed := zlib.compress(msgspec.msgpack.encode(sent))) > EVENTS_MOST:
        sent = Sent(sent.events[len(sent.events) // 2 + 1 :], False)
    return packed


def run_query(place: str, question: Question) -> Sent:
    """Run a query on the store at `place`, and return the result. Raises ConfigError or EffectError."""
    with closing(Reader(place)) as reader:
        match question:
            case Newest(wanted, most, plain):
                most = max(1, min(most, MOST))
                found = reader.newest_events(wanted, most + 1, plain)
                return Sent(found[-most:], len(found) <= most)
            case Page(wanted, after, plain):
                found = reader.read_page(wanted, after, MOST)
                return Sent(found[::-1], len(found) < MOST)
            case During():
                return _events_during_incident(reader, question)
            case At(time, vm):
                return Sent([], True, reader.cluster_states_at(time, vm))


def _events_during_incident(reader: Reader, question: During) -> Sent:
    begin = incident_sort_key(question.incident)
    first = dict[int, Row]()
    for each in reader.events_after_id(Wanted(codes=(LOSS, FAILURE, CLUSTER_STATE)), 0):
        fields = each["fields"]
        if (
            incident_sort_key(fields["epoch"])[:2] > begin[:2]
            if each["code"] == CLUSTER_STATE
            else incident_sort_key(fields["incident"]) >= begin
        ):
            first.setdefault(each["node"], each)
    preferred = []
    others = []
    complete = True
    for start in first.values():
        span = reader.id_range_around(start, question.ms)
        some = reader.events_in_range(span, Wanted(codes=question.codes), MOST)
        more = reader.events_in_range(span, Wanted(), OTHERS_MOST)
        complete = complete and len(some) < MOST and len(more) < OTHERS_MOST
        preferred += some[::-1]
        others += [each for each in more[::-1] if each["code"] not in question.codes]
    return Sent(others + preferred, complete)


def decode_answer(answer: bytes) -> Sent:
    """Decode the answer of another node. Raises PeerError."""
    if not answer:
        raise PeerError(0, "its store is switched off or unreadable, or it runs another version")
    try:
        return _sent.decode(zlib.decompressobj().decompress(answer, TEXT_MOST))
    except (zlib.error, msgspec.DecodeError) as error:
        raise PeerError(0, f"its events cannot be read: {error}") from None
