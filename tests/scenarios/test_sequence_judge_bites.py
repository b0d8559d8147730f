"""The judge of sequences finds each kind of bad ending when a rule of the core is broken."""

import pytest
from sequences import events, play

from corolistener.core.fencing import alone, kinds, proofs
from corolistener.core.vms import departure, targets
from corolistener.core.vms.instance import Target

_target_of = targets.target_of


def _never_suspends(instance, *rest):
    target = _target_of(instance, *rest)
    return Target.KEEP if target is Target.SUSPEND else target


SABOTAGES = {
    "a half never goes on": ([(alone, "proceed", lambda s, now: None)], "pair: n1 dies", "v1 is down"),
    "a needless fence": (
        [(proofs, "needless", lambda s, node: False)],
        "pair-agents: n1 drained, n2 cable-brief",
        "v2 has lost its memory on n2 for nothing",
    ),
    "a leaving node does not wait for its lease": (
        [(departure, "_lease_awaited_until", lambda s: None)],
        "pair: n1 shuts-down, +switch-brief",
        "v1 has lost its memory on n1 for nothing",
    ),
    "a lost node runs on, and its proof comes at once": (
        [(targets, "target_of", _never_suspends), (kinds.ByWatchdog, "deadline_ms", lambda self, known, timing: 0)],
        "three: n2 cable-brief",
        "v2 has run twice",
    ),
}


@pytest.mark.parametrize("name", SABOTAGES)
def test_a_broken_rule_is_found(name, monkeypatch):
    patches, text, finding = SABOTAGES[name]
    for patch in patches:
        monkeypatch.setattr(*patch)
    monkeypatch.setattr(play, "PATIENCE_MS", 60_000)
    monkeypatch.setattr("corolistener.sim.world.vms.VmWorld._locked", lambda *_: False)
    _, ending = play.told(events.read(text), 6)
    assert finding in ending.wrong
