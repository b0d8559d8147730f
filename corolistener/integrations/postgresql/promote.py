"""The verb `promote`. It gathers the facts for core/model/promotion and obeys. It never rewinds or replaces data."""

import threading
import time

from corolistener.core.model import databases, promotion
from corolistener.core.model.databases import Lineage, Server, Succession
from corolistener.core.model.promotion import Step, Verdict
from corolistener.integrations.postgresql import postmaster, survey, timelines, upstream
from corolistener.integrations.postgresql.connection import Link, NoAnswer
from corolistener.integrations.postgresql.contract import LATER, Failure, Unfit, fact_from_daemon, log_line, wait_until
from corolistener.integrations.postgresql.directory import Directory

PROMOTE_S = 50
POLLING_S = 3.0
"""How long one call waits for other servers. The daemon then calls again, with newer reports of the members."""


def promote(data: Directory) -> None:
    """Make the local server the primary. Restarts it if it is dead or hangs. Raises Failure."""
    data.lock()
    if not data.version:
        raise Unfit(f"there is no database in {data.path}: it gets a copy once another node is the primary")
    known = _read_succession(data)
    if postmaster.find_running_server(data) is None and known.lineage.system and not data.has_marker("rewinding"):
        # a foreign database is not even started
        _raise_if_objection(promotion.identity_objection(survey.server_state_from_disk(data), known))
    peers = _Peers(data, known.others)
    began = time.monotonic()
    told = ""
    while True:
        peers.start_queries(absent_too=bool(told))
        with _start_server_and_connect(data) as local:
            me = _wait_for_local_replay(data, local)._replace(node=known.node, name=fact_from_daemon("NODE"))
            waited_ms = known.waited_ms + int((time.monotonic() - began) * 1000)
            now = known._replace(
                others=peers.wait_for_answers(), waited_ms=waited_ms, holding=known.holding or _is_rightful_primary(me, known)
            )
            verdict = promotion.decide_next_step(me, now)
            if verdict.step is Step.PROMOTE:
                _promote_local_server(data, local, me, now)
                return
            if verdict.step is Step.FETCH and me.state != databases.PRIMARY:
                _fetch_missing_wal(data, local, verdict)
                continue
        if me.state == databases.PRIMARY:  # something else has started it, and it must not accept writes meanwhile
            postmaster.stop(data)
            continue
        if time.monotonic() > began + _polling_time_s(verdict):
            _raise_if_objection(verdict)
        if told != verdict.why:
            log_line(told := verdict.why)
        time.sleep(0.1)


def _polling_time_s(verdict: Verdict) -> float:
    """Return how long one call asks again. Without the core's knowledge, it must last for the whole wait."""
    if fact_from_daemon("SUCCESSION"):
        return POLLING_S if verdict.step is Step.WAIT else 0
    return promotion.SILENT_MS / 1000 + 1 if verdict.why.startswith("waiting") else 0


def _read_succession(data: Directory) -> Succession:
    """Return what the core knows. Another caller than the daemon may name only the addresses of the members."""
    members = tuple(Server(address=address) for address in fact_from_daemon("REPLICAS").split())
    known = (
        databases.loads(fact_from_daemon("SUCCESSION"), Succession())
        if fact_from_daemon("SUCCESSION")
        else Succession(others=members)
    )
    if fact_from_daemon("SUCCESSION") and not known.node:
        raise Failure("COROLISTENER_SUCCESSION cannot be read")
    return known if known.lineage.system else known._replace(lineage=Lineage(data.cluster_system_identifier()))


def _is_rightful_primary(me: Server, known: Succession) -> bool:
    """Return whether a running primary is the result of the last promotion, so that it need not wait for other servers."""
    if me.state != databases.PRIMARY or not known.lineage.history:
        return me.state == databases.PRIMARY and not fact_from_daemon("SUCCESSION")
    last = known.lineage.history[-1]
    return me.history[-1].term > last.term or (me.history[-1], known.node) == (last, known.lineage.node)


def _raise_if_objection(objection: Verdict | None) -> None:
    if objection is not None:
        raise Failure(objection.why, LATER) if objection.step is Step.WAIT else Unfit(objection.why)


def _start_server_and_connect(data: Directory) -> Link:
    """Return a connection to the local server, which is started or restarted if necessary."""
    server = postmaster.find_running_server(data)
    if server is not None and server.status == "ready":
        try:
            link = Link.connect_local(data, replication="database")
        except NoAnswer as error:
            if error.starting:  # the server recovers by itself from the crash of one of its processes
                raise
            log_line(f"the server is restarted: {error}")
            postmaster.kill(data)
        else:
            return link
    elif server is not None and server.status == "stopping":
        postmaster.stop(data)
    postmaster.start_as_standby(data)
    return Link.connect_local(data, replication="database")


def _wait_for_local_replay(data: Directory, local: Link) -> Server:
    """Return the local server once it has read all the WAL on its disk."""
    end = time.monotonic() + PROMOTE_S
    about = survey.server_state_from_disk(data)
    while True:
        me = survey.query_server(local, about)
        if me.server.state == databases.PAUSED:
            if "max_" in (why := upstream.why_replay_is_paused(data, local)):
                raise Unfit(why)  # a promotion would shut the server down
            local.execute("select pg_wal_replay_resume()")
        elif me.blocked:
            upstream.terminate_active_sessions(local)
        elif me.settled:
            return me.server
        if time.monotonic() > end:
            raise Failure("the server is still replaying its WAL", LATER)
        time.sleep(0.01)


class _Peers:
    """Asks the other servers in parallel. Plain threads load faster than a pool."""

    def __init__(self, data: Directory, reported: tuple[Server, ...]) -> None:
        self._data = data
        self._reported = [each._replace(history=(), position=0) for each in reported]
        self._found = list(self._reported)
        self._threads: list[threading.Thread] = []

    def start_queries(self, absent_too: bool) -> None:
        """Begin to ask. An absent node usually costs a timeout, so it is asked only if the members do not suffice."""
        self.wait_for_answers()
        asked = [index for index, each in enumerate(self._reported) if absent_too or each.state != databases.ABSENT]
        self._threads = [threading.Thread(target=self._query_server, args=(index,), daemon=True) for index in asked]
        for thread in self._threads:
            thread.start()

    def wait_for_answers(self) -> tuple[Server, ...]:
        for thread in self._threads:
            thread.join()
        return tuple(self._found)

    def _query_server(self, index: int) -> None:
        self._found[index] = about = self._reported[index]
        try:
            with Link.connect_remote(self._data, about.address) as link:
                answer = survey.wait_until_replayed(link, about)
        except NoAnswer as error:
            if error.starting:
                self._found[index] = about._replace(state=databases.STARTING)
            return
        # A role that may not see what the replay waits for has only the standstill to go by.
        if answer.settled or not (answer.waits or answer.server.state == databases.PAUSED):
            self._found[index] = answer.server
        else:
            self._found[index] = about._replace(state=databases.STARTING, system=answer.server.system)


def _fetch_missing_wal(data: Directory, local: Link, verdict: Verdict) -> None:
    source = verdict.source
    log_line(f"{verdict.why}: fetching the missing WAL from it")

    def has_caught_up(me: survey.Answer) -> bool:
        return me.server.position >= source.position and me.server.history == source.history

    upstream.stream_until(data, local, source, has_caught_up)


def _promote_local_server(data: Directory, local: Link, me: Server, known: Succession) -> None:
    if me.state != databases.PRIMARY:
        for each in known.others:
            if not each.position and each.state != databases.ABSENT:
                log_line(f"the server at {each.address} is not compared: it is {each.state}")
        timelines.tag_next_promotion(data, me.history[-1].timeline, promotion.next_term(me, known))
        data.write_marker("promoting")
        try:
            local.execute("select pg_promote(false)")  # its own wait polls only every 100 ms
        except NoAnswer as error:
            if not error.silent:
                data.remove_marker("promoting")
            raise Failure(f"pg_promote: {error}") from None

        def poll_promotion_done() -> bool:
            now = survey.query_server(local, me) if local.query_value("select pg_is_in_recovery()") else None
            if now is not None and now.blocked:
                upstream.terminate_active_sessions(local)
            return now is None

        try:
            if not wait_until(poll_promotion_done, PROMOTE_S, 0.005):
                raise Failure(f"the server is not promoted within {PROMOTE_S} s: see its log", LATER)
        except NoAnswer as error:
            raise Failure(f"the server failed during its promotion, see its log: {error}") from None
    data.remove_marker("promoting")
    data.remove_marker("copied")
    data.store_cluster_identifier(me.system)
