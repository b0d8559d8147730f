"""Checks that the VM witness holds a fence back. sim/checkers/progress checks that the hold ends."""

from corolistener.ids import NodeId
from corolistener.sim.machine.pings import PING_MS
from corolistener.sim.world.vms import VmWorld

FRESH_MS = 500
"""An answer that is younger than this belongs to the current round."""


def check_fence_held_back(vm_world: VmWorld, node: NodeId) -> str | None:
    """Return a violation if an agent runs although a member has just heard a VM of the node, and the hold is not over."""
    now = vm_world.world.heap.now
    hold_ms = vm_world.options.witness_hold_ms
    heard = [at for at, lost in vm_world.pings.heard if lost == node]
    if heard and node not in vm_world.to_fence and now < min(heard[-1] + FRESH_MS, heard[0] + hold_ms - 2 * PING_MS):
        return f"node {node} is fenced although its VMs answer"
    return None
