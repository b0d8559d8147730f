"""sim/runs/cluster plugs the checkers and the VMs into a world."""

from corolistener.sim.checkers.vms.checker import VmChecker
from corolistener.sim.runs import cluster
from corolistener.sim.world.options import Options, VmOptions
from corolistener.sim.world.world import World


def checked_vms(world: World) -> list[object]:
    return [rule.vm_world for rule in world.checker.rules if isinstance(rule, VmChecker)]


def test_vms_from_the_options_are_checked() -> None:
    world = cluster.build_world([2, 1], Options(vms=VmOptions()))
    assert checked_vms(world) == [world.vm_world]


def test_vms_that_are_plugged_in_later_are_checked() -> None:
    world = cluster.build_world([2, 1])
    assert checked_vms(world) == []
    cluster.add_vms_and_checkers(world, VmOptions())
    assert checked_vms(world) == [world.vm_world]
