"""What the daemon measures for `top` and the metrics: the delay of its loop, waiting VMs, and the time until a proof."""

import asyncio
import time
from pathlib import Path

from corolistener.daemon.process.alarm import BOUNDS_MS, Alarm
from unit.daemon.chronicled import Chronicled

CLUSTER = ("nodes 3", "vms boots=never watchdog=20s", "boot", "vm create a on n3", "vm create b on n1", "settle")


def test_a_stall_counts_whether_the_timer_fires_or_is_replaced() -> None:
    async def story() -> None:
        rung = asyncio.Event()
        alarm = Alarm(rung.set)
        alarm.set(3_600_000)
        alarm.set(0)
        assert not any(alarm.delay_histogram()["counts"]), "the replaced timer was not due"
        time.sleep(0.03)  # noqa: ASYNC251 - the stall
        await rung.wait()
        rung.clear()
        alarm.set(1)
        time.sleep(0.03)  # noqa: ASYNC251 - the stall
        alarm.set(None)
        await asyncio.sleep(0.01)
        found = alarm.delay_histogram()
        assert not rung.is_set()
        assert sum(found["counts"]) == sum(found["counts"][BOUNDS_MS.index(25) + 1 :]) == 2
        assert found["sum_ms"] >= 59

    asyncio.run(story())


def test_every_survivor_counts_down_to_the_proof_and_knows_since_when_the_vm_waits(tmp_path: Path) -> None:
    cluster = Chronicled(tmp_path / "store.db", *CLUSTER)
    cluster.play("kill n3", "advance 8s")
    survivors, left = cluster.scribes[:2], []
    for each in survivors:
        (debt,) = each.status()["owed"]
        left.append(debt["proof_ms"])
        assert list(each.waiting) == ["a"]
    since = [dict(each.waiting) for each in survivors]
    cluster.play(f"advance {min(left) - 200}ms")
    assert [each.waiting for each in survivors] == since
    assert not survivors[0].status()["proven"]
    cluster.play("advance 600ms")
    assert survivors[0].status()["proven"]
    cluster.play("advance 5s")
    assert [each.waiting for each in survivors] == [{}, {}]
