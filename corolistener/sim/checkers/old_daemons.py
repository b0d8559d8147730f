"""Checks that a daemon that is too old is no member, gets no lease from the members, and lets them work (safety rule 57)."""

from collections import deque

from corolistener.core.model.levels import OLDEST_MEMBER, REFUSES_SINCE
from corolistener.core.protocol.messages import Hello, Message
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId
from corolistener.sim.checkers.rule import Records, Rule

MOST_HELLOS = 50
"""The most Hellos that a node may send within a second for one group. Endless rounds have over 100."""


class OldDaemonChecker(Rule):
    """Checks the views of this release's daemons, and the leases of those that are too old.

    - `lease_ends`: the end of each old daemon's lease at the last check.
    - `hello_times`: when each node sent its latest Hellos for a group. Each join rightly begins a round.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.lease_ends: dict[NodeId, Instant | None] = {}
        self.hello_times: dict[tuple[NodeId, tuple[NodeId, ...]], deque[int]] = {}

    def check_message_sent(self, node: NodeId, message: Message) -> str | None:
        """Check that the rounds of Hellos end. A node sends one Hello in each round."""
        if not isinstance(message, Hello):
            return None
        times = self.hello_times.setdefault((node, message.members), deque(maxlen=MOST_HELLOS + 1))
        times.append(self.world.heap.now)
        if len(times) > MOST_HELLOS and times[-1] - times[0] < 1000:
            return f"node {node} has taken part in more than {MOST_HELLOS} rounds of Hellos within a second"
        return None

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        for node, daemon in self.world.daemons.items():
            if daemon.config.protocol >= OLDEST_MEMBER:
                continue
            if why := self._why_wrongly_accepted(node, able) or self._why_wrongly_leased(daemon.pump.core.state):
                return why
        return None

    def _why_wrongly_accepted(self, node: NodeId, able: dict[NodeId, State]) -> str | None:
        for member, s in able.items():
            peer = s.group.peers.get(node)
            if s.config.protocol >= REFUSES_SINCE and peer is not None and peer.protocol < OLDEST_MEMBER:
                return f"node {member} has formed a view with node {node}, which is too old"
        return None

    def _why_wrongly_leased(self, old: State) -> str | None:
        """Check that an old daemon gets or renews a lease only if the daemons that accept it are a quorum."""
        renewed = old.lease.ends not in (None, self.lease_ends.get(old.me))
        self.lease_ends[old.me] = old.lease.ends
        accepting = {node for node, machine in self.world.machines.items() if machine.protocol < REFUSES_SINCE}
        if renewed and not old.quorum.is_reached_by(accepting):
            return f"node {old.me} is too old, and has a lease by the heartbeats of newer daemons"
        return None
