"""A waiting request checks its condition after steps of the core, and always removes its callback."""

import asyncio

import pytest

from corolistener.daemon.process.waiting import StepCallbacks, Turned, wait_until
from corolistener.errors import RequestRefused


def waited(results: list[bool | Exception], steps: int, timeout_s: float | None = None) -> bool:
    """Wait during `steps` steps for a condition that returns or raises each of `results` exactly once."""
    stepped: StepCallbacks = []

    def condition() -> bool:
        if isinstance(result := results.pop(0), Exception):
            raise result
        return result

    async def story() -> bool:
        waiter = asyncio.create_task(wait_until(stepped, condition, timeout_s))
        for _ in range(steps):
            await asyncio.sleep(0)
            (callback,) = stepped
            callback()
        return await asyncio.wait_for(waiter, 60)

    try:
        return asyncio.run(story())
    finally:
        assert not stepped
        assert not results


def test_a_true_condition_needs_no_step() -> None:
    assert waited([True], steps=0)


def test_the_condition_is_evaluated_after_each_step() -> None:
    assert waited([False, False, True], steps=2)


@pytest.mark.parametrize("timeout_s", [-1, 0.2])
@pytest.mark.parametrize("last", [False, True])
def test_without_steps_the_next_evaluation_is_at_the_timeout(last: bool, timeout_s: float) -> None:
    assert waited([False, last], steps=0, timeout_s=timeout_s) is last


@pytest.mark.parametrize("error", [RequestRefused("refused", "no quorum"), TimeoutError("no quorum")])
def test_an_exception_of_the_condition_reaches_the_waiter(error: Exception) -> None:
    with pytest.raises(type(error), match="no quorum"):
        waited([False, error], steps=1)


def test_cancelling_one_waiter_does_not_affect_another() -> None:
    async def story() -> None:
        stepped: StepCallbacks = []
        ready = False
        first, second = (asyncio.create_task(wait_until(stepped, lambda: ready, None)) for _ in range(2))
        await asyncio.sleep(0)
        second.cancel()
        await asyncio.wait([second])
        ready = True
        (callback,) = stepped
        callback()
        assert await asyncio.wait_for(first, 60)

    asyncio.run(story())


@pytest.mark.parametrize("last", [True, LookupError("no such node")])
def test_a_long_wait_wakes_its_task_only_once(last: bool | Exception) -> None:
    turned = Turned()
    value: bool | Exception = False
    askers = []

    def condition() -> bool:
        askers.append(asyncio.current_task())
        if isinstance(value, Exception):
            raise value
        return value

    async def story() -> object:
        nonlocal value
        waiter = asyncio.create_task(turned.wait_until(condition))
        for each in (False, False, False, last):
            await asyncio.sleep(0)
            value = each
            turned.run_callbacks()
        (result,) = await asyncio.gather(waiter, return_exceptions=True)
        assert askers.count(waiter) == 2
        return result

    assert asyncio.run(story()) is (None if last is True else last)
    assert not turned.callbacks
