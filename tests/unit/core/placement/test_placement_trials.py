"""A failed trial start makes `plan` say no and placement prefer other nodes. It does not forbid the last attempt."""

from dataclasses import replace

import pytest

from corolistener.core.model import needs
from corolistener.core.placement.obstacles import Obstacle, Refusal
from corolistener.core.status.forecast import build_forecast
from corolistener.core.status.vms import Selection, build_vms_answer

from .test_placement_needs import N1, N2, N3, WEB, cluster, refusals, state, status

WHY = "no firmware"


def refusing(*nodes):
    teller = cluster("vm create web needs=machine:pc on n3", "settle")
    for node in nodes:
        vms = teller.w.daemons[node].config.vms
        capacity = replace(vms.capacity, refused=needs.group_refusals_by_reason({WEB: WHY}))
        teller.w.reconfigure_daemon(node, vms=replace(vms, capacity=capacity))
    teller.play(["advance 2s"])
    return teller


def after(teller, event):
    teller.play([event, "advance 30s"])
    return status(teller)["node"], status(teller)["state"]


@pytest.mark.parametrize("event", ["kill n3", "order n1 maintenance n3 drain"])
@pytest.mark.parametrize(("nodes", "target"), [((), N1), ((N1,), N2), ((N1, N2), N1)])
def test_a_node_that_refuses_is_the_last_resort(event, nodes, target):
    assert after(refusing(*nodes), event) == (target, "running")


def test_plan_and_status_give_the_reason():
    teller = refusing(N1, N2)
    assert refusals(state(teller), N3) == (Refusal(Obstacle.TRIAL, 2, WHY),)
    assert status(teller)["bound"] == f"a successful trial start ({WHY})"
    assert build_vms_answer(state(teller), Selection(most=0))["owed"] == {"bound": 1}


def test_a_running_vm_is_not_stopped_for_a_node_that_refuses():
    teller = refusing(N1, N2)
    for order in ("order n1 move web n2 cold", "order n1 move web cold"):
        assert f"a trial start failed there: {WHY}" in "\n".join(teller.play([order, "advance 2s"]))
    assert after(teller, "order n1 move web n2") == (N2, "running")


def test_a_drain_does_not_kill_a_vm_for_a_node_that_refuses():
    teller = refusing(N1, N2)
    teller.play(["fault storage-hangs n3 writing", "advance 100s", "order n1 maintenance n3 drain", "advance 10s"])
    assert (status(teller)["node"], status(teller)["to"]) == (N3, None)


def test_a_trial_that_never_ends_delays_no_failover():
    teller = refusing()
    vms = teller.w.daemons[N1].config.vms
    teller.w.reconfigure_daemon(N1, vms=replace(vms, tried=needs.checksum_of_definitions(())))
    teller.play(["advance 1s"])
    assert build_forecast(state(teller), frozenset({N3}), False)["gaps"] == [{"why": "not-known-yet", "nodes": [N1]}]
    assert after(teller, "kill n3") == (N1, "running")


def test_the_report_is_bounded():
    report = needs.group_refusals_by_reason({f"vm{number}": f"{number} " * 500 for number in range(5000)})
    assert len(report) == needs.REASONS_MOST + 1
    assert max(len(why) for why, _ in report) == needs.LENGTH_MOST
    assert sum(len(names) for _, names in report) == needs.REFUSED_MOST
