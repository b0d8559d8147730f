"""Simulates the database hook, streaming replication, and a client that commits all the time (`Options.commits`).

The rule for a promotion is the real one (core/model/promotion).
"""

from collections.abc import Collection

from corolistener.core.model import databases, promotion
from corolistener.core.model.databases import Branch, Server, Stream, Succession
from corolistener.core.model.promotion import Step
from corolistener.core.protocol.actions import FollowDatabase, KillService, StopService, TakeDatabase, TicketedAction
from corolistener.core.protocol.events import DatabaseSeen, DataReplaced, Outcome, Result
from corolistener.ids import NodeId
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.postgresql import COMMIT, SYSTEM, Postgres
from corolistener.sim.world.nodes import Nodes

COMMIT_MS = 500
REPORT_MS = 5000
REPLAY_MS = (0, 0, 8000)


class Databases:
    """The servers of all machines.

    - `sync`: how many standbys confirm a commit.
    - `confirmed`: for each branch, the position of the last commit that the client was told of.
    - `lost`: how many of these commits a promotion has lost without an operator's consent.
    """

    def __init__(self, world: Nodes, sync: int) -> None:
        self.world = world
        self.sync = sync
        self.lost = 0
        self.servers = {node: Postgres() for node in world.machines}
        self.confirmed: dict[Branch, int] = {}
        self._promotions = 0
        self._names: dict[NodeId, str] = {}
        world.heap.after(COMMIT_MS, self._commit_and_replicate)
        world.heap.after(REPORT_MS, self._report_all_periodically)

    def mark_server_stopped(self, node: NodeId) -> None:
        self.servers[node].ready_at = None
        self.world.machines[node].primary = False

    def may_promotion_wait(self, working: Collection[NodeId]) -> bool:
        """Return whether these nodes may lack a confirmed commit, or one of them has a server that is not ready."""
        return len(self.servers) - len(working) > self.sync or not all(map(self._is_server_ready, working))

    def _is_server_ready(self, node: NodeId) -> bool:
        """A master's stopped server counts as ready, because the master has to start it."""
        server = self.servers[node]
        up = server.is_answering(self.world.heap.now) or (server.ready_at is None and self.world.machines[node].address)
        return up and not server.broken and not server.cut and server.system == SYSTEM

    def _can_reach_server(self, node: NodeId, other: NodeId) -> bool:
        machine = self.world.machines[other]
        servers = self.servers
        up = machine.powered and not machine.frozen and servers[other].is_answering(self.world.heap.now)
        return up and not servers[node].cut and not servers[other].cut and self.world.totem.can_reach(node, other)

    def _streaming_standbys(self, node: NodeId) -> list[NodeId]:
        """Return the servers that stream from this primary."""
        near = [other for other in self.servers if other != node and self._can_reach_server(node, other)]
        ours = [
            other
            for other in near
            if self.servers[other].common_wal_position(self.servers[node]) == self.servers[other].position
        ]
        return [other for other in ours if not self.world.machines[other].primary]

    def _running_primaries(self) -> list[NodeId]:
        return [node for node, machine in self.world.machines.items() if machine.primary and not machine.frozen]

    def _commit_and_replicate(self) -> None:
        for node in self._running_primaries():
            server = self.servers[node]
            server.position = server.position + COMMIT
            server.empty = False
            standbys = [other for other in self._streaming_standbys(node) if not self.world.chance.happens(0.3)]
            for other in standbys:
                self.servers[other].copy_data_from(server)
            if len(standbys) >= self.sync:
                self.confirmed[server.history[-1]] = server.position
        self.world.heap.after(COMMIT_MS, self._commit_and_replicate)

    # -- reports

    def _build_server_report(self, node: NodeId) -> Server:
        now = self.world.heap.now
        if not self.world.machines[node].primary:
            streams = any(node in self._streaming_standbys(each) for each in self._running_primaries())
            return (
                self.servers[node]
                .hook_report(now, databases.STREAMING if streams else databases.STANDBY)
                ._replace(sync=self.sync)
            )
        entries = self.world.machines[node].disk.load()[0].nodes
        self._names.update((entry.id, entry.name or str(entry.id)) for entry in entries)  # a removed standby keeps its name
        found = tuple(
            Stream(self._names.get(it, ""), *[self.servers[it].position] * 2) for it in self._streaming_standbys(node)
        )
        return self.servers[node].hook_report(now, databases.PRIMARY)._replace(sync=self.sync, streams=found)

    def report_to_daemon(self, node: NodeId) -> None:
        if (daemon := self.world.daemons.get(node)) is not None and self.world.machines[node].postgresql:
            daemon.take(DatabaseSeen(databases.dumps(self._build_server_report(node))))

    def _report_all_periodically(self) -> None:
        for node in list(self.world.daemons):
            self.report_to_daemon(node)
        self.world.heap.after(REPORT_MS, self._report_all_periodically)

    # -- the hook

    def run_hook(self, machine: Machine, action: TicketedAction) -> Outcome | None:
        """Do the hook's part of an action. Returns its outcome unless that is success."""
        node = machine.id
        server = self.servers[machine.id]
        match action:
            case TakeDatabase(stale=False):
                outcome = self._try_to_promote(node, databases.loads(action.succession, Succession()))
                server.refused = outcome is not None and outcome.result is Result.FAILED
            case FollowDatabase():
                outcome = self._follow_primary(node)
                server.refused = False
            case StopService() | KillService():
                self._stop_or_kill_primary(node, isinstance(action, StopService))
                outcome = None
            case _:
                return None
        server.why = outcome.why if outcome is not None else ""
        self.world.heap.after(50, lambda: self.report_to_daemon(node))
        return outcome

    def _start_server(self, node: NodeId) -> Outcome | None:
        server = self.servers[node]
        now = self.world.heap.now
        if server.ready_at is None and server.broken:
            return Outcome(Result.FAILED, "the server does not start")
        if server.ready_at is None and server.system:
            server.ready_at = now + self.world.chance.draw_between(*REPLAY_MS)
            # the real hook waits, and then reports
            self.world.heap.at(server.ready_at + 1, lambda: self.report_to_daemon(node))
        return (
            Outcome(Result.LATER, "the server is replaying its WAL") if server.system and not server.is_answering(now) else None
        )

    def _stop_or_kill_primary(self, node: NodeId, cleanly: bool) -> None:
        if cleanly and self.world.machines[node].primary:
            for other in self._streaming_standbys(node):
                self.servers[other].copy_data_from(self.servers[node])
        elif not cleanly:
            self.mark_server_stopped(node)

    def _try_to_promote(self, node: NodeId, known: Succession) -> Outcome | None:
        server = self.servers[node]
        if failure := self._start_server(node):
            return failure
        known = known._replace(others=tuple(self._query_other_server(node, each) for each in known.others))
        me = self._build_server_report(node)._replace(node=node)
        verdict = promotion.decide_next_step(me, known)
        if verdict.step is Step.FETCH:
            server.copy_data_from(self.servers[NodeId(verdict.source.node)])
            return self._try_to_promote(node, known)
        if verdict.step is not Step.PROMOTE:
            return Outcome(Result.LATER if verdict.step is Step.WAIT else Result.FAILED, verdict.why)
        if me.state != databases.PRIMARY:
            if lost := server.count_missing_commits(self.confirmed):
                self.world.tell(node, f"is promoted without {lost} confirmed commits")
                self.lost += 0 if known.overruled else lost
                self.confirmed.clear()
            self._promotions += 1
            timeline = server.history[-1].timeline + 1
            term = promotion.next_term(me, known)
            server.history += (Branch(timeline, server.position, term, f"p{self._promotions}"),)
        return None

    def _query_other_server(self, node: NodeId, about: Server) -> Server:
        other = NodeId(about.node)
        if other not in self.servers or not self._can_reach_server(node, other):
            return about._replace(history=(), position=0)
        return self._build_server_report(other)._replace(node=other, name=about.name, address=about.address)

    def _follow_primary(self, node: NodeId) -> Outcome | None:
        server = self.servers[node]
        self.world.machines[node].primary = False
        if failure := self._start_server(node):
            return failure
        source = next((self.servers[each] for each in self._running_primaries() if self._can_reach_server(node, each)), None)
        if source is None:
            return Outcome(Result.LATER, "the primary does not answer")
        if server.system not in ("", source.system):
            return Outcome(Result.FAILED, "it contains another database")
        own = (server.position - server.common_wal_position(source)) // COMMIT if server.system else 0
        if own and (daemon := self.world.daemons.get(node)) is not None:
            replaced = DataReplaced(own, own * COMMIT, "/kept")
            self.world.heap.after(0, lambda: daemon.take(replaced))
        server.copy_data_from(source)
        server.ready_at = self.world.heap.now
        return None

    def replace_data(self, node: NodeId, empty: bool) -> None:
        """Replace a node's data: by the empty database of an installation, or by nothing."""
        self.mark_server_stopped(node)
        system = f"9{node}" if empty else ""
        self.servers[node] = Postgres(system=system, empty=empty, cut=self.servers[node].cut)
