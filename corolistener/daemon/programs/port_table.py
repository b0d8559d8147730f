"""Tracks the open ports and the barriers of all nodes. This module uses no I/O and no clock.

Every daemon applies the same packets and changes of the CPG group in the same order, and so has the same table.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from corolistener.wire.ports import Messages, Packet, Reached, Withdrawn


class PortChanged(NamedTuple):
    """A node has opened or closed a port."""

    node: int
    port: int
    opened: bool


class Arrived(NamedTuple):
    """Messages from `node` for a port of this node."""

    node: int
    messages: Messages


class BarrierEnded(NamedTuple):
    """This node's wait at a barrier has ended.

    If `lost` is False, `nodes` are the nodes that passed the barrier. If `lost` is True, the wait failed because `nodes` were
    lost.
    """

    reached: Reached
    nodes: tuple[int, ...]
    lost: bool


Outcome = PortChanged | Arrived | BarrierEnded | Reached
"""The result of applying a packet or a group change. `Reached` means that this node must announce again that it is waiting at a
barrier."""


class PortTable:
    """The open ports and barriers of all nodes, as seen by node `me`.

    The caller must set `ring` to the sequence number of each new ring.
    """

    def __init__(self, me: int) -> None:
        self.me = me
        self.ring = 0
        self.members: frozenset[int] = frozenset()
        self.ports: dict[int, bytes] = {}
        """Maps each member to its open ports. A member that has not reported its ports yet has no entry."""
        self._barriers: dict[str, dict[int, Reached]] = {}

    def apply_group_change(self, members: Collection[int], joined: bool) -> list[Outcome]:
        """Apply a membership change of the CPG group. `joined` is True if a new process has joined the group."""
        lost = sorted(self.members.difference(members))
        self.members = frozenset(members)
        found: list[Outcome] = [PortChanged(node, port, False) for node in lost for port in self.ports.pop(node, b"")]
        # Reset the barriers. If a member was lost, all waits fail. Otherwise the members announce again at which barriers they
        # are waiting, because a new member does not know this.
        if lost or joined:
            own = [waiting[self.me] for waiting in self._barriers.values() if self.me in waiting]
            found += [BarrierEnded(each, tuple(lost), True) if lost else each for each in own]
            self._barriers.clear()
        return found

    def apply_packet(self, node: int, packet: Packet) -> list[Outcome]:
        """Update the table with a packet that `node` has sent."""
        found: list[Outcome] = []
        # Distrust a packet that a rejoining node sent in an older ring, because that node may be quarantined by now.
        trusted = node in self.ports or node == self.me or packet.ring == self.ring
        if trusted:
            found += self._update_open_ports(node, packet.ports if packet.allowed else b"")
        for item in packet.items:
            match item:
                case Messages():
                    if trusted and packet.allowed and item.to in (None, self.me) and self.is_listening(self.me, item.port):
                        found.append(Arrived(node, item))
                case Reached():
                    self._barriers.setdefault(item.name, {})[node] = item
                    found += self._end_barrier_if_due(item.name, set(item.nodes) - self.members)
                case Withdrawn():
                    if self._barriers.get(item.name, {}).pop(node, None) is not None:
                        found += self._end_barrier_if_due(item.name, set())
        return found

    def is_listening(self, node: int, port: int) -> bool:
        """Whether the port is open on the node."""
        return 0 < port < 256 and port in self.ports.get(node, b"")

    def _update_open_ports(self, node: int, ports: bytes) -> Iterator[PortChanged]:
        before = self.ports.get(node, b"")
        self.ports[node] = ports
        if before != ports:
            yield from (PortChanged(node, port, port in ports) for port in sorted(set(before) ^ set(ports)))

    def _end_barrier_if_due(self, name: str, lost: set[int]) -> Iterator[BarrierEnded]:
        waiting = self._barriers[name]
        if lost or all(len(waiting) >= each.count and waiting.keys() >= set(each.nodes) for each in waiting.values()):
            del self._barriers[name]
            if self.me in waiting:
                yield BarrierEnded(waiting[self.me], tuple(sorted(lost or waiting)), bool(lost))
