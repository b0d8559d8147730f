"""The judge of commands finds a breach of each rule when the product is broken."""

from dataclasses import replace

import pytest
from searches.commands import cases, judge, play

from corolistener.core.operators import results
from corolistener.core.operators.request_progress import Done
from corolistener.core.protocol.requests import CancelRequest, MoveRequest, StartRequest, StopRequest
from corolistener.core.vms import shutdowns
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.machine.watchdog import Watchdog
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.vms import VmWorld

_request = VmWorld.request
_answer = Daemon.send_answer


def followed_by(kind, secret, after_ms=0):
    """Let each request of this kind cause another, which the operator does not see."""

    def request(vm_world, at, asked, wait_ms=None):
        if isinstance(asked, kind):
            vm_world.world.heap.after(after_ms, lambda: _request(vm_world, at, secret))
        return _request(vm_world, at, asked, wait_ms)

    return VmWorld, "request", request


def _hides_the_cut(daemon, answer):
    _answer(daemon, replace(answer, fields=tuple(each for each in answer.fields if each[0] != "forced")))


AT_ONCE = (results, "_track_result", lambda s, each: Done(each.where))
SABOTAGES = [
    (AT_ONCE, "running/member: stop", judge.TRUE, "web is running"),
    (AT_ONCE, "off/member: start", judge.TRUE, "web is off"),
    (AT_ONCE, "running/member: restart", judge.TRUE, "has not booted"),
    (AT_ONCE, "running/member: migrate", judge.TRUE, "on another host"),
    (AT_ONCE, "running/member: drain", judge.TRUE, "still there"),
    ((Daemon, "send_answer", _hides_the_cut), "may-have-left/member: stop", judge.TRUE, "does not say"),
    (followed_by(CancelRequest, MoveRequest("v2"), 3000), "running/member: cancel", judge.REFUSAL, "otherwise"),
    (followed_by(StopRequest, StartRequest("web"), 6000), "running/member: stop", judge.LAST, "running, not off"),
    (followed_by(MoveRequest, MoveRequest("web"), 6000), "running/member: migrate", judge.LAST, "wrong host"),
    (followed_by(StopRequest, StopRequest("v1")), "running/member: stop", judge.HARM, "v1 shut down cleanly unasked"),
    (followed_by(StopRequest, StopRequest("web", True)), "running/member: stop", judge.HARM, "without --force"),
    (followed_by(StopRequest, StopRequest("web", True), 25_000), "ignoring-stop/member: start", judge.HARM, "withdrawn"),
    ((shutdowns, "_must_keep_power", lambda *_: False), "deaf/member: stop", judge.HARM, "cut without --force"),
    ((Watchdog, "close", lambda watchdog: setattr(watchdog, "feed", bool)), "running/held: nothing", judge.HARM, "n2 is reset"),
    ((Hypervisor, "_suspend_instance", lambda *_: None), "frozen/member: nothing", judge.ONCE, "web has run twice"),
]


@pytest.mark.parametrize(("patch", "text", "rule", "words"), SABOTAGES, ids=[each[-1] for each in SABOTAGES])
def test_a_broken_rule_is_found(patch, text, rule, words, monkeypatch):
    monkeypatch.setattr(*patch)
    monkeypatch.setattr(play, "PATIENCE_MS", 35_000)
    case = cases.read(f"pair/{text}")
    found = play.verdicts([case])[case]
    assert any(each.rule == rule and words in each.text for each in found), found
