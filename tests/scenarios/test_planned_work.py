"""Planned work in which nothing fails: no guest loses its memory, whatever the timing (safety rule 20).

The checkers of random runs cannot require this, because after a fault a reboot of the guest is often correct.
"""

from functools import partial
from random import Random

import pytest
from gate import first_in_gate

from corolistener.core.protocol.actions import ShutDownVm, StartVm, SuspendVm
from corolistener.core.vms import departure
from corolistener.sim.machine import vm_events, vm_jobs
from corolistener.sim.runs.script import Teller

SEEDS = (4, 1, 21, 7, 9, 14)
"""These found a reboot after a migration (4, 7, 9), a needless back-off (1, 14) and a false `ledger-went-back` (21)."""


@pytest.fixture(autouse=True)
def busy_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make libvirt's events late, and let guests end at nearly the same time."""
    monkeypatch.setattr(vm_events, "NEWS_MS", (1, 1, 600))
    monkeypatch.setattr(vm_jobs, "GUEST_ENDS_MS", (300, 300, 600))


def cluster(seed: int, nodes: int, vms: str = "vms") -> Teller:
    """Return a settled cluster in which node nK runs the VM vK."""
    teller, created = Teller(), [f"vm create v{node} on n{node}" for node in range(1, nodes + 1)]
    teller.play([f"nodes {nodes} seed={seed}", vms, "boot", "settle", *created, "settle", "advance 5s"])
    return teller


def shut_down(seed: int, nodes: int, leaving: int) -> list[object]:
    """Shut down `leaving` of `nodes` hosts that have one VM each. Return all actions from then on."""
    teller, dice = cluster(seed, nodes), Random(seed)
    world, hosts = teller.w, dice.sample(sorted(teller.w.machines), leaving)
    for node in hosts:
        world.heap.after(dice.randrange(100), partial(world.ask_to_leave, node))
    world.pass_time(25_000)
    assert not world.daemons.keys() & hosts, "they have left"
    return [what for _, _, what in world.told[teller.heard :]]


@pytest.mark.parametrize(("nodes", "leaving"), [(3, 1), (5, 2)])
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_the_vms_of_a_minority_keep_running(seed: int, nodes: int, leaving: int) -> None:
    assert not [each for each in shut_down(seed, nodes, leaving) if isinstance(each, StartVm | SuspendVm | ShutDownVm)]


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_all_guests_shut_down_if_all_hosts_do(seed: int, nodes: int) -> None:
    actions = shut_down(seed, nodes, nodes)
    assert not [each for each in actions if isinstance(each, StartVm | SuspendVm)]
    assert len({each.name for each in actions if isinstance(each, ShutDownVm)}) == nodes


@pytest.mark.parametrize(
    "commands",
    [
        ["fault daemon-restarted n2 1 3000", "advance 100ms", "order n1 maintenance n2 drain"],
        ["hypervisor n2 stop", "advance 1s", "order n1 maintenance n2 drain", "advance 1s", "hypervisor n2 start"],
    ],
    ids=["daemon just restarted", "libvirtd restarts"],
)
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_drain_stays_live_across_a_restart_on_the_source(seed: int, commands: list[str]) -> None:
    lines = cluster(seed, 3).play([*commands, "advance 20s"])
    assert not [line for line in lines if "StartVm" in line or "ShutDownVm" in line]
    assert [line for line in lines if "vm-moved vm=v2" in line]


@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_drain_stays_live_if_the_source_restarts_meanwhile(seed: int) -> None:
    """This needs a hypervisor that shows its jobs, as QEMU does.

    With Xen, the restarted daemon migrates the VM again. That attempt fails when the first one succeeds. If the target hears of
    the failure before the end of the source's instance, it destroys its own, and the VM boots (docs/reference/limits.md).
    """
    commands = ["order n1 maintenance n2 drain", "advance 500ms", "fault daemon-restarted n2 1 3000", "advance 20s"]
    lines = cluster(seed, 3, "vms progress").play(commands)
    assert not [line for line in lines if "StartVm" in line or "ShutDownVm" in line]
    assert [line for line in lines if "vm-moved vm=v2" in line]


def test_a_drain_says_that_it_waits_for_libvirtd() -> None:
    lines = cluster(1, 3).play(["hypervisor n2 stop", "advance 1s", "order n1 maintenance n2 drain", "advance 5s"])
    assert sum(line.startswith("n1 vm-not-moved vm=v2 why=libvirt on n2 does not answer") for line in lines) == 1


def test_sabotage_the_source_leaves_before_the_move_is_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(departure, "_is_migrating_vm_away", lambda s, now: False)
    assert any(isinstance(each, StartVm) for seed in SEEDS for each in shut_down(seed, 3, 1))
