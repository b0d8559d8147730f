"""What keeps urgent work early and an idle daemon asleep. The tests check order and counts, never time."""

import asyncio
import os
import subprocess
import threading

import pytest

from corolistener.core.protocol.events import Outcome, Probed, Result
from corolistener.daemon.node.async_effect import ImmediateEffect
from corolistener.effects.service import probes
from corolistener.errors import EffectError
from corolistener.host import realtime
from corolistener.host.threads import start_thread
from corolistener.host.ticks import sleep_until_tick


def at_once(perform):
    outcomes = []
    ImmediateEffect(perform, lambda: None, None).start(None, outcomes.append)
    return outcomes


def test_an_immediate_action_ends_without_the_event_loop():
    async def done(action):
        return Outcome(Result.DONE)

    async def refused(action):
        raise EffectError("HoldAddress", "no device")

    assert at_once(done) == [Outcome(Result.DONE)]
    assert at_once(refused) == [Outcome(Result.FAILED, "no device")]


def test_an_immediate_action_that_waits_is_an_error():
    with pytest.raises(RuntimeError, match="must not wait"):
        at_once(lambda action: asyncio.sleep(0))


def test_checks_that_began_apart_wake_together(monkeypatch):
    async def wakes_at(began, period_s):
        slept = []

        async def sleep(seconds):
            slept.append(seconds)

        with monkeypatch.context() as patch:
            patch.setattr(asyncio, "sleep", sleep)
            patch.setattr(asyncio.get_running_loop(), "time", lambda: began)
            await sleep_until_tick(period_s)
        return began + slept[0]

    assert {asyncio.run(wakes_at(*each)) for each in ((9.625, 0.5), (9.25, 1), (8.0, 2), (6.5, 5))} == {10}


def test_an_unchanged_probe_costs_no_pass(monkeypatch):
    results, told = [(), (), ("full",), ("full",), ()], []
    monkeypatch.setattr(probes, "EVERY_S", 0.001)
    monkeypatch.setattr(probes, "find_unmet_needs", lambda needs: results.pop(0))
    with pytest.raises(IndexError):
        asyncio.run(probes.Probes(probes.Needs(()), told.append).probe_forever())
    assert told == [Probed(()), Probed(("full",)), Probed(())]


def policies():
    child = subprocess.run(["cut", "-d ", "-f41", "/proc/self/stat"], capture_output=True, check=True)
    return os.sched_getscheduler(0), int(child.stdout)


def test_only_an_urgent_thread_of_a_real_time_thread_has_the_priority():
    ordinary, urgent = (os.SCHED_OTHER, os.SCHED_OTHER), (os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.SCHED_OTHER)
    assert start_thread(policies, urgent=True).result() == ordinary

    def loop():
        realtime.raise_thread_priority()
        return start_thread(policies, urgent=True).result(), start_thread(policies).result(), policies()

    try:
        assert start_thread(loop).result() == (urgent, ordinary, urgent)
    except PermissionError:
        pytest.skip("real-time priority is not permitted here")


def test_the_caller_does_not_wait_for_a_new_thread(monkeypatch):
    monkeypatch.delattr(threading.Thread, "start")  # it waits until the thread runs
    assert start_thread(lambda: 1).result() == 1
