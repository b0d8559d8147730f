"""Reads the event history of this node and of the other nodes. Works without a local daemon."""

import heapq
import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from corolistener.cli.common import session
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.effects.keys.keys import AUTHKEY
from corolistener.effects.store.reader import Past, Position, Row
from corolistener.effects.store.sharing import Newest, Page, Question, Sent, decode_answer, encode_query, run_query
from corolistener.errors import ConfigError, CorolistenerError, PeerError
from corolistener.history.incidents import event_key
from corolistener.host import files
from corolistener.settings.schema import Settings
from corolistener.text import vm_text
from corolistener.wire.pull import TEXT_MOST

QUICK_S = 1.8
"""The timeout of the first query. A node that does not answer must delay a view by less than 2 s."""
LIMIT_S = 5.0
"""The timeout of further queries, which go only to nodes that have answered."""


class Source(NamedTuple):
    """A store: one of this node at `place`, or that of the node at `address`. `who` is the node's name."""

    who: str
    place: str = ""
    address: str = ""


@dataclass(slots=True)
class Found:
    """The answers of several event stores.

    - `failures`: the stores that did not answer, each with its error.
    - `ahead_s`: the seconds by which each node's clock is ahead of the local clock.
    """

    answers: dict[Source, Sent] = field(default_factory=dict)
    failures: dict[Source, CorolistenerError] = field(default_factory=dict)
    ahead_s: dict[int, float] = field(default_factory=dict)

    def query_store(self, source: Source, read: Callable[[], Sent]) -> None:
        """Query one event store by calling `read`, and keep its answer or its error."""
        try:
            self.answers[source] = read()
        except CorolistenerError as error:
            self.failures[source] = error

    @property
    def events(self) -> dict[tuple[str, int], Row]:
        """Each event once, although it may be on its way from one store to another."""
        return {event_key(each): each for sent in self.answers.values() for each in sent.events}

    @property
    def pasts(self) -> list[Past]:
        return [each for sent in self.answers.values() for each in sent.pasts]

    @property
    def missing(self) -> list[str]:
        """A sentence for each node whose records are out of reach."""
        reasons = {source.who: getattr(error, "why", error) for source, error in self.failures.items()}
        return [f"the records of {who} are out of reach: {why}" for who, why in reasons.items()]

    @property
    def shortened(self) -> list[str]:
        """The nodes whose answer was truncated."""
        return [source.who for source, sent in self.answers.items() if not sent.complete]

    def require_answer(self) -> None:
        """Raise the error of this node's store if no store has answered."""
        if not self.answers:
            raise next(error for source, error in reversed(self.failures.items()) if source.place)

    def on_local_clock(self, row: Row) -> Row:
        """Return the event with its time on this node's clock, so that a cause is listed before its effect."""
        ahead_s = self.ahead_s.get(row["node"])
        return {**row, "time": row["time"] - timedelta(seconds=ahead_s)} if ahead_s else row

    def events_by_time(self) -> list[Row]:
        """Return the events sorted by time, with all times converted to this node's clock."""
        return sorted(map(self.on_local_clock, self.events.values()), key=_time_order)


def _time_order(row: Row) -> tuple[datetime, int, int]:
    return row["time"], row["node"], row["id"]


class Stores:
    """Queries the event stores of this node and of the other nodes.

    - `place`: the location of this node's store.
    - `names`: the node names by id; empty if corosync.conf is unusable.

    With `local`, or on a host without corosync.conf, no other node is asked.
    """

    def __init__(self, settings: Settings, local: bool = False) -> None:
        place = settings.event_store_location()
        if place is None:
            raise ConfigError(*settings.file_and_line_of("store.url"), 'the store is switched off: [store] url = "off"')
        self.place = place
        self._cluster = settings.cluster
        self._conf = Path(settings.cluster.corosync_conf)
        try:
            nodes = read_facts(parse(files.read_limited(self._conf, TEXT_MOST)[0], str(self._conf))).nodes
        except (CorolistenerError, OSError):
            nodes = ()
        self.names = {int(node.nodeid): node.name or vm_text.node_name({}, node.nodeid) for node in nodes}
        self._owners = {address: self.names[node.nodeid] for node in nodes for address in node.addresses}
        self._is_alone = local or not os.path.lexists(self._conf)
        self._addresses: list[str] | None = None
        """The addresses that have answered. None before the first query."""
        self._silent: dict[Source, CorolistenerError] = {}

    def resolve_node(self, node: str) -> int:
        """Return the id of a node. A node that is no longer in corosync.conf can be specified only by its id.

        Raises RequestRefused.
        """
        return int(node) if re.fullmatch("[0-9]{1,10}", node) else session.match_node(node, list(self.names.items()))

    def query_local(self, question: Question) -> Found:
        """Query this node's event store: first the local file, then the shared database if one is configured.

        The order matters, because events move from the file to the database. In the opposite order, an event that moved between
        the two reads would be missed.
        """
        found = Found()
        for place in filter(None, self.place):
            found.query_store(Source("this host", place=place), partial(run_query, place, question))
        return found

    def query_all_nodes(self, question: Question) -> Found:
        """Query the event stores of all nodes.

        Later queries skip the nodes that did not answer, so a dead node causes only one timeout.
        """
        if self._is_alone:
            return self.query_local(question)
        from corolistener.host.threads import start_thread

        # A shared database must be read last, because the events of the other nodes move there.
        early = None if self.place.remote else start_thread(partial(self.query_local, question))
        if self._addresses is None:
            found = self._query_other_nodes(question, [""], QUICK_S)
        else:
            found = self._query_other_nodes(question, self._addresses, LIMIT_S)
        self._addresses = [source.address for source in found.answers]
        self._silent |= found.failures
        found.failures = dict(self._silent)
        local = self.query_local(question) if early is None else early.result()
        found.answers |= local.answers
        found.failures |= local.failures
        return found

    def forget_silent_nodes(self) -> None:
        """Let the next query go to all nodes again."""
        self._addresses = None
        self._silent = {}

    def _query_other_nodes(self, question: Question, addresses: list[str], limit_s: float) -> Found:
        """An empty address stands for all other nodes in corosync.conf."""
        from corolistener.effects.peer.pull import Pull, query_other_nodes
        from corolistener.host.threads import start_thread

        found = Found()
        keys = (Path(self._cluster.key_file), AUTHKEY)
        pull = Pull(self._conf, keys, self._cluster.pull_port, timeout_s=limit_s, events=encode_query(question))
        for asking in [start_thread(partial(query_other_nodes, replace(pull, source=each))) for each in addresses]:
            try:
                asked = asking.result()
            except ConfigError as error:
                found.failures[Source("the other hosts")] = PeerError(0, str(error))
                continue
            for address, why in asked.failures:
                found.failures[Source(self._owners.get(address, address), address=address)] = PeerError(0, why)
            for each in asked.answers:
                found.ahead_s[each.node] = each.ahead_s
                source = Source(vm_text.node_name(self.names, each.node), address=each.address)
                found.query_store(source, partial(decode_answer, each.events))
        return found

    def stream_events(self, found: Found, question: Newest) -> Iterator[Row]:
        """Yield all events that match `question`, sorted by time. `found` has the first answers to that question.

        The stores whose answers were truncated are read page by page, and then count as complete in `found`.
        """
        streams = [map(found.on_local_clock, self._read_pages(found, source, question)) for source in found.answers]
        for _, simultaneous in groupby(heapq.merge(*streams, key=_time_order), key=lambda each: each["time"]):
            yield from {event_key(each): each for each in simultaneous}.values()

    def _read_pages(self, found: Found, source: Source, question: Newest) -> Iterator[Row]:
        """If a page does not arrive, as from 0.8.0, the rest comes from the first answer."""
        newest = found.answers[source]
        after: Position | None = None
        while not found.answers[source].complete:
            page = self._query_one_store(source, Page(question.wanted, after, question.plain))
            if page is None or not (page.events or page.complete):
                break
            yield from reversed(page.events)
            if page.complete:
                found.answers[source] = Sent([], True)
                return
            after = {"time": page.events[0]["time"], "id": page.events[0]["id"]}
        for each in sorted(newest.events, key=_time_order):
            if after is None or (each["time"], each["id"]) > (after["time"], after["id"]):
                yield each

    def _query_one_store(self, source: Source, question: Question) -> Sent | None:
        if source.place:
            found = Found()
            found.query_store(source, partial(run_query, source.place, question))
        else:
            found = self._query_other_nodes(question, [source.address], LIMIT_S)
        return found.answers.get(source)
