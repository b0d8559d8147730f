"""A lost node that answers at one of its addresses keeps its locks."""

import pytest

from corolistener.core.protocol.actions import PingHost
from corolistener.core.protocol.events import Result
from corolistener.effects.isolation.effect import IsolationEffect
from corolistener.errors import EffectError


@pytest.fixture
def ping(segment, tmp_path):
    segment.node.ip("addr add 10.9.0.1/24 dev vmbr0")
    effect = IsolationEffect(str(tmp_path), tuple)
    return lambda *addresses: segment.node.run(effect.perform(PingHost(1, 2, addresses)))


def test_one_answer_is_enough(ping, monkeypatch):
    monkeypatch.setattr("corolistener.effects.isolation.effect.ROUNDS", 300)  # a new bridge may forward late
    with pytest.raises(EffectError, match="answers a ping"):
        ping("10.9.0.3", "10.9.0.2")


def test_this_machine_does_not_answer_for_a_dead_one(ping):
    assert ping("10.9.0.3", "10.8.0.3", "10.9.0.1", "0.0.0.0", "").result is Result.DONE
