"""The words of stories."""

import pytest
from searches import aimed

from corolistener.core.model.vm_later import NOTHING
from corolistener.errors import ConfigError
from corolistener.sim.faults import registry
from corolistener.sim.runs import seeds
from corolistener.sim.runs.script import Teller
from corolistener.sim.world import vocabulary
from corolistener.sim.world.options import parse_vm, parse_vm_options


@pytest.mark.parametrize(
    "command",
    [
        "nodes 3 two-node",
        "vms agents=no",
        "vm create a on n1 memroy=8G",
        "vm create a on n1 n2",
        "hang n1 vm-strat",
        "storage n1 gone",
        "order n1 move a clod",
        "recover n1 legder",
        "fault power-off n1 nopull",
        "at 5s daemon-killed n1 quickly",
        "show vm",
    ],
)
def test_an_unknown_word_is_refused(command: str) -> None:
    with pytest.raises(ConfigError, match=r"^story:3: [\w-]+: unknown word"):
        Teller().play(["nodes 3", "vms", command], 1)


def test_lists_durations_and_none() -> None:
    vm = parse_vm("a", ["together=none", "apart=x,y", "nodes=none", "prefer=none"])
    assert (vm.together, vm.apart, vm.nodes, vm.later) == (frozenset(), {"x", "y"}, None, NOTHING)
    options = parse_vm_options(["hold-off=500ms", "watchdog=none", "boots=2min"])
    assert (options.voluntary.hold_off_ms, options.watchdog_ms, options.boots_after_ms) == (500, 0, 120_000)
    assert str(registry.parse_fault_entry("at 1.5s cut n1 n2 for 1min")) == "at 1500ms cut n1 n2 for 60000ms"


def test_every_drawn_plan_can_be_read_as_a_story() -> None:
    assert vocabulary.FAULTS.keys() <= registry.ALL_FAULTS.keys()
    plans = [aimed.draw(name, seed) for name in aimed.AIMS for seed in range(10)]
    for plan in plans + [seeds.draw_plan(seed, vms=6) for seed in range(20)]:
        assert [registry.parse_fault_entry(str(each)) for each in plan.entries] == list(plan.entries)
