"""Simulates nodes whose cluster-wide settings differ, and checks that the daemons report the mismatch."""

from typing import TYPE_CHECKING, Any

from corolistener.core.model.config import EvictionPolicy, OnShutdown, ProofKind
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId

if TYPE_CHECKING:
    from corolistener.sim.world.world import World

Said = tuple[tuple[str, str], ...]
USUAL: Said = (("version", "1"),)


def vm_config_of(said: Said) -> dict[str, Any]:
    """Convert the fencing and shutdown settings into keyword arguments for the core's configuration class `VmConfig`."""
    given, vms = dict(said), dict[str, Any]()
    if "fencing.proofs" in given:
        vms["proofs"] = tuple(map(ProofKind, given["fencing.proofs"].split("+")))
    if "vms.on_shutdown" in given:
        vms["on_shutdown"] = OnShutdown(given["vms.on_shutdown"])
    if "fencing.disallowed" in given:
        vms["disallowed"] = EvictionPolicy(given["fencing.disallowed"])
    return vms


class SettingsChecker:
    """Checks that each member's status reports exactly those settings in which the member differs from the other members.

    The status must be correct at once, because a daemon's settings never change and are sent in its first message (Hello).
    """

    def __init__(self, world: "World") -> None:
        self.world = world

    def look(self, able: dict[NodeId, State]) -> str | None:
        """Return the first violation, or None."""
        vm_world = self.world.vm_world
        if vm_world is None or not vm_world.other_settings:
            return None
        for node, state in able.items():
            shown = self.world.daemons[node].pump.core.status(Instant(self.world.heap.now)).differences
            for other in state.group.present:
                said = {each.setting: (each.here, each.there) for each in shown if each.node == other}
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
