"""Checks that the nodes agree on their replicated state, and that versions of corosync.conf only grow."""

from typing import Any

from corolistener.core.model.config import ConfigId
from corolistener.core.protocol.actions import TicketedAction, WithdrawConfig
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.machine.machines import Machine

JUMP_MOST = 2000
"""The largest allowed increase of config_version in one step. It allows for the versions that an offline node has missed.
`recover --without` may also raise the version to the Unix time."""


class AgreementChecker(Rule):
    """Checks the replicated state and the installed files."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.digests: dict[NodeId, tuple[object, dict[str, Any]]] = {}
        """Cached digest of each node's replicated state. An entry is valid until the node's core is replaced or the core's
        counter `turns` changes."""
        self.agreeing: dict[NodeId, tuple[NodeId, object, object]] = {}
        """A cache that avoids repeated state comparisons. For each node, it stores the last peer with the same state digest,
        and the cache keys of both digests."""

    def check_after_conf_change(self, machine: Machine, action: TicketedAction, before: ConfigId) -> str | None:
        """Check an action that has changed corosync.conf. `before` is the id of the file before the action."""
        file = machine.disk.load()[0].id
        if file != before and file.version <= before.version and not isinstance(action, WithdrawConfig):
            return f"node {machine.id}: {file} replaced {before} by {type(action).__name__}"
        if file.version > max(before.version, self.world.wall_s if self.world.named else 0) + JUMP_MOST:
            return f"node {machine.id}: {file} replaced {before}: config_version increased by too much"
        return None

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        """Check that nodes that received the same messages have the same replicated state. Only messages may change that
        state."""
        seen: dict[object, NodeId] = {}
        for node, s in able.items():
            if not s.group.settled or node not in s.group.peers or node not in self.world.totem.nodes:
                continue
            ring = self.world.totem.nodes[node].ring
            core = self.world.daemons[node].pump.core
            if self.digests.get(node, (None,))[0] != (core, core.turns):
                self.digests[node] = (core, core.turns), _replicated_state_digest(s)
            other = seen.setdefault((ring.id, ring.done[node]), node)
            (then, theirs) = self.digests[other]
            (after, mine) = self.digests[node]
            if other == node or self.agreeing.get(node) == (other, then, after):
                continue
            if theirs != mine:
                parts = [f"{name}: {theirs[name]} / {mine[name]}" for name in mine if mine[name] != theirs[name]]
                return f"nodes {other} and {node} disagree in ring {ring.id}: " + "; ".join(parts)
            self.agreeing[node] = other, then, after
        return None


def _replicated_state_digest(s: State) -> dict[str, Any]:
    group = s.group
    return {
        "ring": group.ring,
        "members": group.here,
        "line": group.epoch,
        "peers": group.peers,
        "pending": sorted(group.pending),
        "master": s.elected.master,
        "agreed": s.in_force.file,
        "nodes": s.in_force.nodes,
        "database": s.elected.database,
        "met": sorted(s.fencing.met),
        "claims": sorted(filter(group.is_member_or_pending, s.holders.possible)),
    }
