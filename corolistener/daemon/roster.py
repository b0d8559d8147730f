"""Answers the requests `info` and `nodes`. cli/json_cman describes their keys."""

import contextlib
from collections.abc import Callable

import corolistener
from corolistener.core.model.config import ConfigId
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.status.roster import Presence, Roster, Seat
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.daemon.node import Node
from corolistener.daemon.sessions import Frame, Request, Sessions
from corolistener.effects.hanging_call import detached
from corolistener.errors import CorolistenerError
from corolistener.ids import NodeId


class RosterRequests:
    """Answers the `info` and `nodes` requests.

    - `read`: returns the content of corosync.conf. The call may block.
    - `voting`: returns True if a shutdown of this node has begun.
    """

    def __init__(self, node: Node, sessions: Sessions, read: Callable[[], bytes], voting: Callable[[], bool]) -> None:
        self._node, self._sessions, self._read, self._voting = node, sessions, read, voting
        self._read_for: ConfigId | None = None
        self._links: dict[NodeId, tuple[str, ...]] = {}
        sessions.register("info", self._info)
        sessions.register("nodes", self._nodes)

    async def _read_links(self) -> None:
        """Read all link addresses from corosync.conf, once per file version. The core stores only each node's first address."""
        file = self._node.core.files().own.id
        if file != self._read_for:
            self._read_for = file
            with contextlib.suppress(CorolistenerError):
                await detached(self._store_links)

    def _store_links(self) -> None:
        self._links = {each.nodeid: each.addresses for each in read_facts(parse(self._read())).nodes}

    def _addresses(self, seat: Seat) -> list[str]:
        return [address for address in (seat.entry.address, *self._links.get(seat.entry.id, ())[1:]) if address]

    async def _info(self, request: Request) -> Frame:
        await self._read_links()
        roster, status = self._node.core.roster(), self._node.status()
        own, disallowed = roster.seats[roster.me], roster.having(Presence.DISALLOWED)
        flags = {
            "two_node": roster.two_node,
            "disallowed": disallowed,
            "shutdown": self._voting() or self._node.core.leaving,
            "panic": status.panic,
        }
        return {
            "cluster": status.cluster,
            "node": roster.me,
            "addresses": self._addresses(own),
            "generation": status.ring.seq,
            "member": own.member,
            "state": own.presence.value,
            "quorate": roster.quorate,
            "members": sum(seat.member for seat in roster.seats.values()),
            "votes": roster.present,
            "node_votes": own.entry.votes,
            "expected": roster.expected,
            "quorum": roster.needed,
            "config_version": roster.config.version,
            "protocol": PROTOCOL,
            "version": corolistener.__version__,
            "master": status.master,
            "flags": [flag for flag, value in flags.items() if value],
            "ports": self._sessions.ports(),
            "disallowed": disallowed,
            "awaits": {str(node): roster.seats[node].awaits for node in disallowed},
            "voteless": [node for node, seat in roster.seats.items() if seat.member and not seat.entry.votes],
        }

    async def _nodes(self, request: Request) -> Frame:
        await self._read_links()
        roster, master = self._node.core.roster(), self._node.status().master
        rows = [self._row(seat, roster, master) for seat in roster.seats.values()]
        return {"nodes": [_device(roster), *rows] if roster.device else rows}

    def _row(self, seat: Seat, roster: Roster, master: NodeId | None) -> Frame:
        entry = seat.entry
        return {
            "id": entry.id,
            "name": entry.name,
            "addresses": self._addresses(seat),
            "votes": entry.votes,
            "expected": None if seat.presence is Presence.DEAD else roster.expected,
            "state": seat.presence.value,
            "incarnation": seat.arrival.seq,
            "joined": seat.arrival.wall_s or None,
            "leave_reason": seat.gone or None,
            "priority": entry.priority,
            "role": "none" if master is None or not seat.member else "master" if entry.id == master else "slave",
        }


def _device(roster: Roster) -> Frame:
    state = Presence.MEMBER if roster.cast else Presence.DEAD
    row = {"id": 0, "name": "quorum-device", "addresses": [], "votes": roster.device, "expected": None, "state": state.value}
    return {**row, "incarnation": 0, "joined": None, "leave_reason": None, "priority": 0, "role": "device"}
