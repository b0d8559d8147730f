"""Builds the answers to the requests `info` and `nodes`."""

from collections.abc import Mapping

import corolistener
from corolistener.answers.members import Info, Member, Members
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.status.node import Status
from corolistener.core.status.roster import Presence, Roster, Seat
from corolistener.ids import NodeId

Links = Mapping[NodeId, tuple[str, ...]]
"""The link addresses of each node, as listed in corosync.conf."""


def info_frame(roster: Roster, status: Status, links: Links, ports: list[int], leaving: bool) -> Info:
    """Return the answer to the `info` request.

    - `ports`: the ports that local programs have bound.
    - `leaving`: True if a shutdown of this node has begun.
    """
    own, disallowed = roster.seats[roster.me], roster.having(Presence.DISALLOWED)
    flags = {
        "two_node": roster.two_node,
        "disallowed": disallowed,
        "shutdown": leaving,
        "panic": status.panic,
    }
    return {
        "cluster": status.cluster,
        "node": roster.me,
        "addresses": _addresses(own, links),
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
        "ports": ports,
        "disallowed": list(disallowed),
        "awaits": {str(node): roster.seats[node].awaits for node in disallowed},
        "voteless": [node for node, seat in roster.seats.items() if seat.member and not seat.entry.votes],
    }


def nodes_frame(roster: Roster, master: NodeId | None, links: Links) -> Members:
    """Return the answer to the `nodes` request. A quorum device is listed first, as node 0."""
    rows = [_row(seat, roster, master, links) for seat in roster.seats.values()]
    return {"nodes": [_device(roster), *rows] if roster.device else rows}


def _addresses(seat: Seat, links: Links) -> list[str]:
    return [address for address in (seat.entry.address, *links.get(seat.entry.id, ())[1:]) if address]


def _row(seat: Seat, roster: Roster, master: NodeId | None, links: Links) -> Member:
    entry = seat.entry
    return {
        "id": entry.id,
        "name": entry.name,
        "addresses": _addresses(seat, links),
        "votes": entry.votes,
        "expected": None if seat.presence is Presence.DEAD else roster.expected,
        "state": seat.presence.value,
        "incarnation": seat.arrival.seq,
        "joined": seat.arrival.wall_s or None,
        "leave_reason": seat.gone or None,
        "priority": entry.priority,
        "role": "none" if master is None or not seat.member else "master" if entry.id == master else "slave",
    }


def _device(roster: Roster) -> Member:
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
