"""Answers the requests `info` and `nodes`."""

import contextlib
from collections.abc import Callable

import corolistener
from corolistener.answers.members import Info, Member, Members
from corolistener.core.model.config import ConfigId
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.status.roster import Presence, Roster, Seat
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.errors import CorolistenerError
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.wire.control.frames import CLIENT

Links = dict[NodeId, tuple[str, ...]]
"""The link addresses of each node, as listed in corosync.conf."""


class RosterRequests:
    """Answers the `info` and `nodes` requests.

    - `read`: returns the content of corosync.conf. The call may block.
    - `voting`: returns True if a shutdown of this node has begun.
    """

    def __init__(self, node: Node, sessions: Sessions, read: Callable[[], bytes], voting: Callable[[], bool]) -> None:
        self._node = node
        self._sessions = sessions
        self._read = read
        self._voting = voting
        self._read_for: ConfigId | None = None
        self._links: Links = {}
        sessions.register_verbs(self)

    async def _refresh_link_addresses(self) -> None:
        """Read all link addresses from corosync.conf, once per file version. The core stores only each node's first address."""
        file = self._node.core.config_file_states().own.id
        if file != self._read_for:
            self._read_for = file
            with contextlib.suppress(CorolistenerError):
                await run_in_thread(self._load_link_addresses)

    def _load_link_addresses(self) -> None:
        self._links = {each.nodeid: each.addresses for each in read_facts(parse(self._read())).nodes}

    @verb("info", CLIENT)
    async def _handle_info(self, request: Request) -> Info:
        """Report the cluster's name, votes and flags."""
        await self._refresh_link_addresses()
        leaving = self._voting() or self._node.core.leaving
        return _info_answer(self._node.core.nodes_and_votes(), self._links, self._sessions.bound_ports(), leaving)

    @verb("nodes", CLIENT)
    async def _handle_nodes(self, request: Request) -> Members:
        """List the nodes with their state and votes."""
        await self._refresh_link_addresses()
        roster = self._node.core.nodes_and_votes()
        rows = [_node_row(seat, roster, self._links) for seat in roster.seats.values()]
        if roster.device:
            rows.insert(0, _quorum_device_row(roster))  # a quorum device is listed first, as node 0
        return {"nodes": rows}


def _info_answer(roster: Roster, links: Links, ports: list[int], leaving: bool) -> Info:
    """Return the answer to the `info` request.

    - `ports`: the ports that local programs have bound.
    - `leaving`: True if a shutdown of this node has begun.
    """
    own = roster.seats[roster.me]
    disallowed = roster.nodes_in_state(Presence.DISALLOWED)
    flags = {
        "two_node": roster.two_node,
        "disallowed": disallowed,
        "shutdown": leaving,
        "panic": roster.panic,
    }
    return {
        "cluster": roster.cluster,
        "node": roster.me,
        "addresses": _link_addresses(own, links),
        "generation": roster.generation,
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
        "master": roster.master,
        "flags": [flag for flag, value in flags.items() if value],
        "ports": ports,
        "disallowed": list(disallowed),
        "awaits": {str(node): roster.seats[node].awaits for node in disallowed},
        "voteless": [node for node, seat in roster.seats.items() if seat.member and not seat.entry.votes],
    }


def _link_addresses(seat: Seat, links: Links) -> list[str]:
    return [address for address in (seat.entry.address, *links.get(seat.entry.id, ())[1:]) if address]


def _node_row(seat: Seat, roster: Roster, links: Links) -> Member:
    entry = seat.entry
    if roster.master is None or not seat.member:
        role = "none"
    else:
        role = "master" if entry.id == roster.master else "slave"
    return {
        "id": entry.id,
        "name": entry.name,
        "addresses": _link_addresses(seat, links),
        "votes": entry.votes,
        "expected": None if seat.presence is Presence.DEAD else roster.expected,
        "state": seat.presence.value,
        "incarnation": seat.arrival.seq,
        "joined": seat.arrival.wall_s or None,
        "leave_reason": seat.gone or None,
        "priority": entry.priority,
        "role": role,
    }


def _quorum_device_row(roster: Roster) -> Member:
    state = Presence.MEMBER if roster.cast else Presence.DEAD
    return {
        "id": 0,
        "name": "quorum-device",
        "addresses": [],
        "votes": roster.device,
        "expected": None,
        "state": state.value,
        "incarnation": 0,
        "joined": None,
        "leave_reason": None,
        "priority": 0,
        "role": "device",
    }
