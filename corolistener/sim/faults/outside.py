"""A user migrates a VM to a host outside the cluster (safety rule 55)."""

from collections.abc import Sequence

from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault
from corolistener.sim.faults.vms import named
from corolistener.sim.world import outside
from corolistener.sim.world.world import World


def _migrate_out_of_cluster(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Begin the migration of a VM that runs on this node. After `words[1]` ms, take the step `words[2]` of `outside.STEPS`."""
    vm_world = world.vm_world
    if vm_world is not None:
        outside.attempt_migration(vm_world, named(world, node, words[0]), node, int(words[1]), words[2])


OUTSIDE_FAULTS = {"user-emigrates": Fault(_migrate_out_of_cluster)}
