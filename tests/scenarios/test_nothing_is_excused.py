"""The simulator hides nothing: it swallows no exception, its allowances expire, and random runs demand progress."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from gate import TESTS

from corolistener.core.broken import Broken
from corolistener.core.mastership import possible_holders
from corolistener.core.mastership.duties import Duty
from corolistener.core.recovery import relocation
from corolistener.core.vms import operations
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.checker import Violated
from corolistener.sim.checkers.vms.checker import VmChecker
from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import draw_plan, play_plan

Tell = Callable[[str], object]


@pytest.fixture
def tell() -> Tell:
    """Return a function that plays commands in a settled cluster. Node 1 is master, and node 3 has the VM `a`."""
    teller = script.Teller()
    teller.play(["nodes 3", "vms hold=off", "boot", "settle", "vm create a on n3", "settle"])
    return lambda commands: teller.play(commands.split("; "))


def test_each_allowance_is_named_by_a_checker() -> None:
    files = [*TESTS.parent.glob("corolistener/sim/*/**/*.py"), *TESTS.glob("searches/*/*.py")]
    named = {name for file in files for name in re.findall(r"\bAllowance\.(\w+)", file.read_text())}
    assert named == set(Allowance.__members__)


def test_an_exception_of_a_broken_core_ends_the_run(tell: Tell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Broken, "step", lambda self, event, now: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        tell("fault poisoned n2 one; advance 2s")


def test_an_action_that_never_ends_does_not_excuse_a_wrong_record(tell: Tell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Duty, "record_outcome", lambda *_: True)
    with pytest.raises(Violated, match="node 1 still does not know the state of its address"):
        tell("address-gone n1; advance 110s")


def test_a_node_without_quorum_may_not_try_forever_to_remove_the_cloud_ip(tell: Tell, monkeypatch: pytest.MonkeyPatch) -> None:
    due = Duty.is_action_due
    monkeypatch.setattr(
        Duty, "is_action_due", lambda self, wanted, now: (wanted or self.name.value != "address") and due(self, wanted, now)
    )
    with pytest.raises(Violated, match="node 1 keeps the cloud IP"):
        tell("fault keeper-missing n1; cut n1; advance 25s")


def test_a_second_instance_is_not_excused_forever(tell: Tell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operations, "start_operation", lambda *_: None)
    # the core claims not to know
    monkeypatch.setattr(VmChecker, "_duplicate_detectable_since", lambda self, name, each: self.world.heap.now)
    with pytest.raises(Violated, match="a still runs on node 2 beside its other instance after"):
        tell("vm start a on n2; advance 20s")


def test_a_vm_outside_the_cluster_may_be_forgotten() -> None:
    teller = script.Teller()
    teller.play(["nodes 3", "vms progress", "boot", "settle", "vm create a on n3", "settle"])
    teller.play(
        ["outside a n3 begins", "advance 2s", "outside a n3 ends", "advance 5s", "order n1 forget a", "advance 2s", "settle"]
    )
    assert not teller.vm_world.newest().placements


def test_a_kill_that_keeps_failing_is_reported(tell: Tell) -> None:
    """The other nodes assume that a kill works (safety rule 4), and no checker excuses its failure."""
    with pytest.raises(Violated, match="the service runs on two nodes"):
        tell("hang n1 service-stop; fault kills-fail n1 9999; cut n1; advance 20s")


@pytest.mark.long
@pytest.mark.parametrize(
    ("where", "name", "instead", "finding"),
    [
        (possible_holders, "service_stopped_at", lambda *_: None, "the service is not started"),
        (relocation, "_relocate_lost_vms", lambda *_: {}, r"v\d is not started"),
    ],
    ids=["service", "vm"],
)
def test_random_runs_demand_a_takeover(
    where: Any, name: str, instead: Any, finding: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(where, name, instead)
    plans = (draw_plan(seed, (3, 3), 1000, 4) for seed in range(30))
    assert any(re.search(finding, play_plan(plan).violation or "") for plan in plans if plan.outage)
