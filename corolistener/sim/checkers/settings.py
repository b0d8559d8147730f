"""Checks that the daemons report cluster-wide settings that differ between nodes."""

from corolistener.core.state import State
from corolistener.ids import Instant, NodeId
from corolistener.sim.checkers.rule import Rule


class SettingsChecker(Rule):
    """Checks that each member's status reports exactly those settings in which the member differs from the other members.

    The status must be correct at once, because a daemon's settings never change and are sent in its first message (Hello).
    """

    def look(self, able: dict[NodeId, State]) -> str | None:
        """Return the first violation, or None."""
        vm_world = self.world.vm_world
        if vm_world is None or not vm_world.other_settings:
            return None
        for node, state in able.items():
            shown = self.world.daemons[node].pump.core.status(Instant(self.world.heap.now))["differences"]
            for other in state.group.present:
                said = {each["setting"]: (each["here"], each["there"]) for each in shown if each["node"] == other}
                differ = self._differ(node, other, state)
                if differ is not None and said != differ:
                    return f"node {node} reports that node {other} differs in the settings {said}, but it differs in {differ}"
        return None

    def _differ(self, node: NodeId, other: NodeId, state: State) -> dict[str, tuple[str, str]] | None:
        """Return the settings that differ between `node` and `other`. Returns None if the daemon of `other` has exited or
        restarted since the view in `state` was formed."""
        daemon = self.world.daemons.get(other)
        if daemon is None or daemon.config.incarnation != state.group.peers[other].incarnation:
            return None
        here, there = (dict(self.world.daemons[each].config.relied_on) for each in (node, other))
        pairs = {name: (here.get(name, "default"), there.get(name, "default")) for name in {*here, *there}}
        return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}
