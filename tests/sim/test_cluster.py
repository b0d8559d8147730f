"""sim/runs/cluster plugs the checkers and the VMs into a world that does not depend on them."""

import subprocess
import sys

from corolistener.sim.runs import cluster
from corolistener.sim.world.vms import VmOptions
from corolistener.sim.world.world import Options


def test_the_world_imports_neither_checkers_nor_vms() -> None:
    code = "import sys, corolistener.sim.world.world; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True, timeout=120).split()
    assert not {"corolistener.sim.checkers.checker", "corolistener.sim.world.vms"} & set(loaded)


def test_vms_from_the_options_are_checked() -> None:
    world = cluster.world([2, 1], Options(vms=VmOptions()))
    assert world.checker.vms is not None
    assert world.checker.vms.vm_world is world.vm_world


def test_vms_that_are_plugged_in_later_are_checked() -> None:
    world = cluster.world([2, 1])
    assert [world.vm_world, world.checker.vms] == [None, None]
    cluster.plug_in(world, VmOptions())
    assert world.checker.vms is not None
    assert world.checker.vms.vm_world is world.vm_world
