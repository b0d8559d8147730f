"""What the views say about holds in a simulated cluster."""

import contextlib
import re
from types import SimpleNamespace

import pytest

from corolistener.cli import status
from corolistener.cli.notify import texts
from corolistener.core.fencing import side_text
from corolistener.core.membership.verdict import Need, NeedsOperator
from corolistener.core.status.forecast import build_forecast
from corolistener.core.status.vms import Selection
from corolistener.diagnosis.problems import find_problems, vm_counts
from corolistener.diagnosis.vms import level_of_vm
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.holds import HUNG
from corolistener.text import arming_text
from corolistener.wire.notices import NO_QUORUM, Job

PAIR = "nodes 2 device=1 disk arbiter lease_ms=7130"


def cluster(nodes, *faults):
    teller = Teller()
    teller.play([nodes, "vms boots=never watchdog=10s", "boot", "settle", "advance 20s", "vm create web on n2", "settle"])
    teller.play(list(faults))
    return teller


def seen(teller):
    daemon = teller.w.daemons[1]
    core = daemon.pump.core
    answers = core.status(daemon.now()) | {
        "vms": vm_counts(core.list_vms(Selection(most=0))),
        "failover": core.failover_survey(),
    }
    return answers | {"problems": find_problems(answers)}


def codes(teller, level):
    return {each["code"] for each in seen(teller)["problems"] if each["level"] == level}


@pytest.mark.parametrize(
    ("story", "errors"),
    [
        (["nodes 3", "daemon-kill n2"], {"node-held"}),
        (["nodes 3", "daemon-kill n2", "sigstop n3"], {"node-held", "on-hold"}),
        ([PAIR, "sigstop n2"], {"node-held"}),
        ([PAIR, "daemon-kill n2", "fault disk-cut n1"], {"node-held", "on-hold", "heartbeat-disk-lost", "arbiter-refused"}),
    ],
)
def test_a_held_node_is_an_error_and_no_advice_would_harm(story, errors):
    teller = cluster(*story)
    for _ in range(40):
        teller.play(["advance 1s"])
        text = "\n".join(status.status_lines(seen(teller)))
        assert not re.search("--confirm|recover --|is down|is lost|proves it|will be reset", text), text
    assert codes(teller, "error") == errors
    assert "repair the daemon, do not reboot" in text
    assert "`corolistener fence n2`" in text
    assert "in at most" not in text
    (vm,) = teller.w.daemons[1].pump.core.list_vms(Selection())["vms"]
    assert (vm["state"], vm["owed"], level_of_vm(vm)) == ("held", False, "error")


@pytest.mark.long
@pytest.mark.parametrize("end", ["daemon-start n2", "order n1 fence n2", "kill n2"])
def test_the_error_ends_with_the_hold(end):
    teller = cluster("nodes 3", "daemon-kill n2", "advance 30s", end, "advance 60s")
    assert (codes(teller, "error"), seen(teller)["vms"]["states"]) == (set(), {"running": 1})


@pytest.mark.parametrize(("nodes", "ends"), [(PAIR, True), ("nodes 3", False)])
def test_the_plan_knows_which_loss_ends_a_hold(nodes, ends):
    state = cluster(nodes, "daemon-kill n2", "advance 60s").w.daemons[1].pump.core.state
    assert ({"why": "hold-ends", "nodes": [2]} in build_forecast(state, frozenset({1}), False)["gaps"]) == ends


def test_a_verdict_about_no_node_has_no_gap_for_a_name():
    state = cluster(PAIR).w.daemons[1].pump.core.state
    for need in Need:
        assert not re.search("^ | $| [ ;,]", side_text.describe_verdict(state, NeedsOperator(need)))


def test_the_mail_of_the_last_daemon_does_not_call_the_vms_stopped(monkeypatch):
    answers = seen(cluster("nodes 3", "daemon-kill n2", "daemon-kill n3", "advance 30s"))
    daemon = SimpleNamespace(status=lambda: answers)
    monkeypatch.setattr(texts.session, "open_reader", lambda config: contextlib.nullcontext(daemon))
    mail = texts.build_message(Job("mail", NO_QUORUM, (NO_QUORUM,), "1"), "/nonexistent")
    assert mail.subject.endswith("error: no working daemon on n2 and n3; repair the daemon, do not reboot")
    assert "the service does not run" in mail.body


def test_only_a_hold_that_stays_unconfirmed_is_a_warning():
    teller = cluster("nodes 3")
    teller.w.machines[1].hung.add(HUNG)
    teller.play(["advance 30s"])
    assert "hold-unconfirmed" not in codes(teller, "warning")
    teller.play(["advance 40s"])
    assert "hold-unconfirmed" in codes(teller, "warning")
    teller.w.machines[1].hung.discard(HUNG)
    teller.play(["advance 5s"])
    assert seen(teller)["hold"] == "ready"


def test_disarm_and_arm_name_the_held_node():
    answers = seen(cluster("nodes 3", "daemon-kill n2", "advance 20s"))
    lines = list(arming_text.disarm_lines({"in_force": True, "late": [2]}, answers, answers))
    assert lines[0].startswith("held: n2; work on the network would reset")
    compared = {"found": [], "differing": 0, "agreeing": 0, "absent": [{"node": 2, "proof": "operator"}]}
    assert next(arming_text.comparison_lines(compared, answers)).startswith("n2 is held")
