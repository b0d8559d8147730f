"""Tests that unsatisfiable VM policies are rejected and all others are accepted, in a simulated three-node cluster."""

from collections.abc import Sequence

import pytest

from corolistener.core.placement import contradictions
from corolistener.core.protocol.requests import Policy, PolicyRequest
from corolistener.ids import NodeId, VmName
from corolistener.sim.runs.script import Teller


def said(vms: Sequence[str], then: Sequence[str] = (), **wanted: object) -> str:
    """Create the VMs and run the commands in `then`. Return why the policy change for VM `a` is rejected, or ''."""
    teller = Teller()
    teller.play(["nodes 3", "vms boots=never watchdog=off memory=16G", "boot", "settle"])
    teller.play([f"vm create {vm}" for vm in vms] + ["settle", *then])
    state = teller.w.daemons[NodeId(1)].pump.core.state
    assert len(state.replica.ledger.placements) == len(vms)
    return contradictions.why_policy_is_impossible(state, PolicyRequest(VmName("a"), Policy(**wanted)))  # type: ignore[arg-type]


def groups(*names: str) -> frozenset[str]:
    return frozenset(names)


def nodes(*ids: int) -> frozenset[NodeId]:
    return frozenset(map(NodeId, ids))


@pytest.mark.parametrize(
    ("vms", "wanted", "why"),
    [
        (["a on n1"], {"together": groups("g"), "apart": groups("g", "h")}, "a cannot be together with the VMs of group g"),
        (["a on n1 together=g"], {"apart": groups("g")}, "a cannot be together with the VMs of group g"),
        (["a on n1 together=g", "b on n1 together=g apart=h"], {"apart": groups("h")}, "a and b cannot be together and"),
        (
            ["a on n1 apart=h", "b on n1 together=g", "c on n1 together=g,i apart=h"],
            {"together": groups("g")},
            "a and c cannot be together and, because of group h, apart",
        ),
        (
            ["a on n1 together=g", "b on n1 together=g nodes=1,2"],
            {"nodes": nodes(3)},
            "no node is left for a and b: a only on n3, b only on n1, n2",
        ),
        (
            ["a on n1 nodes=1", "b on n2 nodes=1 apart=h"],
            {"apart": groups("h")},
            "the 2 VMs of group h cannot be apart: they may run only on n1",
        ),
        (
            ["a on n1", "b on n1 apart=h", "c on n2 apart=h", "d on n3 apart=h"],
            {"apart": groups("h")},
            "the 4 VMs of group h cannot be apart: they may run only on n1, n2, n3",
        ),
        (
            ["a on n1 apart=h", "b on n2 apart=h nodes=1,2", "c on n3 apart=h nodes=2"],
            {"nodes": nodes(1, 2)},
            "the 3 VMs of group h cannot be apart: they may run only on n1, n2",
        ),
    ],
)
def test_what_contradicts_itself_or_others(vms: list[str], wanted: dict[str, object], why: str) -> None:
    assert said(vms, **wanted).startswith(why)


@pytest.mark.parametrize(
    ("vms", "wanted"),
    [
        (["a on n1"], {"together": groups("g"), "apart": groups("h")}),
        (["a on n1", "b on n2 together=g apart=h"], {"apart": groups("g")}),
        (["a on n1 together=g nodes=1", "b on n1 together=g nodes=2"], {"nodes": frozenset()}),
        (["a on n1", "b on n2 apart=h nodes=2", "c on n3 apart=h nodes=2,3"], {"apart": groups("h")}),
        (["a on n1 together=g apart=g"], {"priority": 3}),
        # The policies of three VMs conflict. An operator must be able to correct them one VM at a time.
        (["a on n1 together=g apart=h", "b on n1 together=g apart=h", "c on n1 together=g apart=h"], {"apart": frozenset()}),
    ],
)
def test_what_can_be_fulfilled_or_corrects_something(vms: list[str], wanted: dict[str, object]) -> None:
    assert said(vms, **wanted) == ""


def test_a_vm_that_is_shut_down_takes_no_node() -> None:
    vms = ["a on n1", "b on n1 apart=h", "c on n2 apart=h", "d on n3 apart=h"]
    assert said(vms, then=["vm stop d", "settle"], apart=groups("h")) == ""
