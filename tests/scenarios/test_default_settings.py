"""Most random and aimed runs test what we ship, in the gate and beyond it."""

from dataclasses import replace

import pytest
from searches import aimed

from corolistener.settings.schema import Settings
from corolistener.sim.runs.seeds import Plan, Played, draw_plan

from . import test_aimed, test_random, test_random_vms

EQUIPMENT = ("hypervisor", "capacity", "agents", "weak", "unlocked", "lock_ms", "disk_storage")


def has_defaults(plan: Plan) -> bool:
    shipped = Settings()
    options = plan.options
    timing = shipped.derive_timing(1650, 1980, 2000 if options.quorum.arbiter else 0)  # corosync's timers in the simulator
    if options.timing != timing or options.on_takeover != shipped.cluster.on_takeover:
        return False
    if options.vms is None:
        return True
    vms = Played(plan).world.vm_world.vm_config_of(1)
    expected = replace(shipped.vm_config(watched=True), **{name: getattr(vms, name) for name in EQUIPMENT})
    return vms == expected and options.vms.watchdog_ms in (0, shipped.fencing.watchdog_timeout_ms)


@pytest.mark.parametrize("long", [False, True])
def test_most_runs_have_the_default_settings(long: bool) -> None:
    def seeds(module):
        return [each.values[0] for each in module.SEEDS if bool(each.marks) == long]

    for plans in (
        [aimed.draw(aim, seed) for aim in aimed.AIMS for seed in seeds(test_aimed)],
        [draw_plan(seed) for seed in seeds(test_random)],
        [draw_plan(seed, vms=test_random_vms.VMS) for seed in seeds(test_random_vms)],
    ):
        assert sum(map(has_defaults, plans)) > len(plans) / 2
