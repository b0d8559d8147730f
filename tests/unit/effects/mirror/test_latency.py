"""Which counters make a disk slow."""

import pytest

from corolistener.effects.mirror import latency
from corolistener.effects.mirror.latency import Counters, Latency

SLOW = Counters(writes=3, write_ms=9000, requests=3, sectors=24)
FAST = Counters(writes=20, write_ms=40, requests=20, sectors=160)
IDLE = Counters(0, 0, 0, 0)
QUEUED = Counters(writes=1500, write_ms=1500 * 900, requests=1500, sectors=12_000)
STREAMING = Counters(writes=400, write_ms=400 * 900, requests=400, sectors=400 * 2048)


def after(*periods):
    found = Latency()
    total = Counters(7, 7, 7, 7)
    found.record_counters(total)
    for period in periods:
        total = Counters(*map(sum, zip(total, period, strict=True)))
        found.record_counters(total)
    return found.slow_ms


@pytest.mark.parametrize(
    ("periods", "slow_ms"),
    [
        ([SLOW] * 2, 0),
        ([SLOW] * 3, 3000),
        ([SLOW, IDLE, SLOW, IDLE, SLOW], 3000),
        ([SLOW, SLOW, FAST, SLOW, SLOW], 0),
        ([SLOW] * 3 + [FAST] * 2, 3000),
        ([SLOW] * 3 + [FAST] * 3, 0),
        ([SLOW] * 3 + [IDLE] * latency.IDLE_LOOKS, 0),
        ([QUEUED] * 5, 0),
        ([STREAMING] * 5, 0),
    ],
)
def test_three_periods_with_writes_decide(periods, slow_ms):
    assert after(*periods) == slow_ms


def test_a_slow_disk_is_named_within_a_minute():
    assert (latency.LOOKS + 2) * latency.LOOK_S < 60


def test_the_fields_are_the_kernels(tmp_path, monkeypatch):
    (tmp_path / "0:0").mkdir()
    (tmp_path / "0:0/stat").write_text("  1 2 30 4   5 6 70 800   0 9 10 0 0 0 0 0 0\n")
    monkeypatch.setattr(latency, "DEVICES", tmp_path)
    assert latency.read_counters(str(tmp_path)) == Counters(writes=5, write_ms=800, requests=6, sectors=100)
