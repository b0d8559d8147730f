"""Reads the event history of this node and of the other nodes. Works without a local daemon."""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from pathlib import Path

from corolistener.cli.common import session
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.effects.keys.keys import AUTHKEY
from corolistener.effects.store.reader import Past, Row
from corolistener.effects.store.sharing import Question, Sent, decode_answer, encode_query, run_query
from corolistener.errors import ConfigError, CorolistenerError
from corolistener.host import files
from corolistener.settings.schema import Settings
from corolistener.text import vm_text
from corolistener.wire.pull import TEXT_MOST

LIMIT_S, QUICK_S = 5.0, 2.0
"""Timeouts in seconds for other nodes: LIMIT_S for a query of many events, QUICK_S for a query of a few events."""


@dataclass(slots=True)
class Found:
    """The combined answers of several event stores.

    - `missing`: the stores that did not answer, each with the reason.
    - `shortened`: the stores whose answer was truncated.
    - `ahead_s`: the seconds by which each node's clock is ahead of the local clock.
    - `answers`: the number of stores that answered.
    """

    events: dict[tuple[str, int], Row] = field(default_factory=dict)
    pasts: list[Past] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    shortened: list[str] = field(default_factory=list)
    ahead_s: dict[int, float] = field(default_factory=dict)
    answers: int = 0

    def query_and_merge(self, who: str, read: Callable[[], Sent]) -> None:
        """Query one event store by calling `read`, and merge the answer.

        `who` names the store. If the query fails, record the error in `missing`.
        """
        try:
            sent = read()
        except CorolistenerError as error:
            self.missing.append(f"{who}: {getattr(error, 'why', error)}")
            return
        self.answers += 1
        self.events.update({(each["process"], each["number"]): each for each in sent.events})
        self.pasts += sent.pasts
        if not sent.complete:
            self.shortened.append(who)

    def events_by_time(self) -> list[Row]:
        """Return the events sorted by time, with all times converted to this node's clock."""
        ahead = {node: timedelta(seconds=seconds) for node, seconds in self.ahead_s.items()}
        rows: list[Row] = [
            {**each, "time": each["time"] - ahead.get(each["node"], timedelta())} for each in self.events.values()
        ]
        return sorted(rows, key=lambda each: (each["time"], each["id"]))


class Stores:
    """Queries the event stores of this node and of the other nodes.

    - `place`: the location of this node's store.
    - `names`: the node names by id; empty if corosync.conf is unusable.
    """

    def __init__(self, settings: Settings) -> None:
        place = settings.event_store_location()
        if place is None:
            raise ConfigError(*settings.file_and_line_of("store.url"), 'the store is switched off: [store] url = "off"')
        self.place, self._cluster, self._conf = place, settings.cluster, Path(settings.cluster.corosync_conf)
        try:
            nodes = read_facts(parse(files.read_limited(self._conf, TEXT_MOST)[0], str(self._conf))).nodes
        except (CorolistenerError, OSError):
            nodes = ()
        self.names = {int(node.nodeid): node.name or vm_text.node_name({}, node.nodeid) for node in nodes}
        self._owners = {address: self.names[node.nodeid] for node in nodes for address in node.addresses}
        self._sources = [""]  # an empty address means: query all nodes in corosync.conf
        self._silent: list[str] = []

    def resolve_node(self, node: str) -> int:
        """Return the id of a node. A node that is no longer in corosync.conf can be specified only by its id.

        Raises RequestRefused.
        """
        return int(node) if re.fullmatch("[0-9]{1,10}", node) else session.match_node(node, list(self.names.items()))

    def query_local(self, question: Question, found: Found | None = None) -> Found:
        """Query this node's event store: first the local file, then the shared database if one is configured.

        The order matters, because events move from the file to the database. In the opposite order, an event that moved between
        the two reads would be missed.
        """
        found = found or Found()
        for place in filter(None, self.place):
            found.query_and_merge("here", partial(run_query, place, question))
        return found

    def query_all_nodes(self, question: Question, limit_s: float = LIMIT_S) -> Found:
        """Query the event stores of all nodes, with the timeout `limit_s`.

        Later queries skip the nodes that did not answer, so a dead node causes only one timeout.
        """
        from corolistener.effects.peer.pull import Pull, query_other_nodes
        from corolistener.host.threads import start_thread

        found, keys, port = Found(), (Path(self._cluster.key_file), AUTHKEY), self._cluster.pull_port
        pulls = [
            Pull(self._conf, keys, port, source, timeout_s=limit_s, events=encode_query(question)) for source in self._sources
        ]
        self._sources = []
        for asking in [start_thread(partial(query_other_nodes, pull)) for pull in pulls]:
            try:
                asked = asking.result()
            except ConfigError as error:
                self._silent.append(f"the other nodes: {error}")
                continue
            self._silent += [f"{self._owners.get(address, address)}: {why}" for address, why in asked.failures]
            for each in asked.answers:
                self._sources.append(each.address)
                found.ahead_s[each.node] = each.ahead_s
                found.query_and_merge(vm_text.node_name(self.names, each.node), partial(decode_answer, each.events))
        found.missing += dict.fromkeys(self._silent)
        return self.query_local(question, found)
