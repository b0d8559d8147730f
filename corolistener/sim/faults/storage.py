"""Faults of the path to the shared storage that the daemon's test notices. Only stories and `--aim storage` use them."""

from collections.abc import Sequence
from functools import partial

from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world.storage import NOTICE_MS
from corolistener.sim.world.world import World


def _breaks(state: str, world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Break a node's path. The words are `[writing] [forgotten] [notice=MS]`.

    - `writing`: the running VMs have writes in flight, so their processes cannot end while the path hangs.
    - `forgotten`: the hypervisor stops listing such a process when it is killed.
    - `notice`: how long the daemon needs to notice the beginning, and the end.
    """
    if world.vm_world is None:
        return None
    late_ms = next((int(word.removeprefix("notice=")) for word in words if word.startswith("notice=")), NOTICE_MS)
    path, hypervisor = world.vm_world.nodes[node].path, world.vm_world.nodes[node].hypervisor
    path.set(state, late_ms)
    if state == "hangs" and "writing" in words:
        hypervisor.writing |= {name for name, each in hypervisor.instances.items() if each.running and hypervisor.cut(each.vm)}
        hypervisor.forgets = "forgotten" in words
    return partial(path.set, "", late_ms)


STORAGE_FAULTS = {f"storage-{state}": Fault(partial(_breaks, state)) for state in ("hangs", "fails", "unmounted")}
