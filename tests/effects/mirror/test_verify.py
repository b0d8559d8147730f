"""The step VERIFY beside the stand-in for DRBD."""

import pytest

from corolistener.core.model.upkeep import SLICE
from corolistener.core.protocol.events import Result
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep
from effects.mirror.machine import WEB


@pytest.fixture
def calls(machine, monkeypatch):
    machine.do("connect")
    machine.drbd.meet("UpToDate")
    calls = []
    setup = machine.drbd.setup

    def recorded(verb, *words):
        if verb != "events2":
            calls.append((verb, *words))
        return setup(verb, *words)

    monkeypatch.setattr(machine.drbd, "setup", recorded)
    return calls


def test_a_slice_has_its_own_end(machine, calls):
    for offset in (0, SLICE):
        assert (
            machine.wait(machine.effect.perform(ChangeMirror(0, MirrorStep.VERIFY, WEB, offset=offset))).result is Result.DONE
        )
    assert calls == [
        ("net-options", "ipv4:192.0.2.1:7400", "ipv4:192.0.2.2:7400", "--verify-alg=sha256"),
        ("verify", "7400", "--start=0", "--stop=2097152"),
        ("verify", "7400", "--start=2097152", "--stop=4194304"),
    ]


def test_a_slice_that_a_disk_has_ended_is_no_success(machine, calls):
    machine.during["verify"] = machine.drbd.lose_disk
    assert machine.refusal("verify") == "a disk or the link has failed"
    assert machine.refusal("verify") == "a disk or the link has failed"
    assert [each[0] for each in calls] == ["net-options", "verify"]
