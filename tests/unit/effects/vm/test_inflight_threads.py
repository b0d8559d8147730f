"""Calls for many VMs share a bounded number of threads, and a call that hangs keeps no suspend or stop waiting."""

import asyncio
import contextlib
import threading
from dataclasses import replace

import pytest

from corolistener.core.protocol.actions import MarkVm
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm.connections import LINES_MOST, ROUTINE_MOST
from corolistener.errors import EffectError

from .stages import eventually
from .stand_ins import OFF, PAUSED, RESUME, RUNS, STOP, SUSPEND, Libvirt
from .test_inflight import Node

pytestmark = pytest.mark.usefixtures("status_files")

MANY = 100
LIMIT_S = 20
MARK = MarkVm(0, "web", 1, "", "", False)


class Crowded(Node):
    """Every call about another VM than `web` hangs until `answered` is set. `threads` has the threads that have hung."""

    def __init__(self, condition=RUNS):
        super().__init__(Libvirt(condition))
        self.threads = set()
        self.host.lookupByName = self.look_up

    def look_up(self, name):
        if name == "web":
            return self.host
        self.threads.add(threading.get_native_id())
        self.answered.wait(60)
        return Libvirt()

    @contextlib.asynccontextmanager
    async def hanging(self, action, threads, names=None):
        """Begin the action for many VMs, and wait until this number of threads hangs. At the end, all calls must succeed."""
        names = names or [f"vm{number}" for number in range(MANY)]
        tasks = [asyncio.create_task(self.perform(replace(action, name=name))) for name in names]
        try:
            await eventually(lambda: len(self.threads) >= threads, limit_s=LIMIT_S)
            async with asyncio.timeout(LIMIT_S):
                yield
        except TimeoutError:
            raise AssertionError("a call waits for those of other VMs") from None
        finally:
            self.answered.set()
            await asyncio.gather(*tasks)


@pytest.mark.parametrize(
    ("action", "most"),
    [(MARK, ROUTINE_MOST), (RESUME, ROUTINE_MOST), (SUSPEND, LINES_MOST), (STOP, LINES_MOST)],
    ids=["mark", "resume", "suspend", "stop"],
)
def test_the_threads_do_not_grow_with_the_vms(action, most):
    node = Crowded()

    async def story():
        async with node.hanging(action, most):
            pass

    asyncio.run(story())
    assert len(node.threads) == most


@pytest.mark.parametrize(("ending", "condition"), [(SUSPEND, PAUSED), (STOP, OFF)], ids=["suspend", "stop"])
def test_an_end_waits_neither_for_other_vms_nor_for_a_resume_behind_them(ending, condition):
    node = Crowded()

    async def story():
        async with node.hanging(MARK, ROUTINE_MOST):
            resume = asyncio.create_task(node.perform(RESUME))
            await asyncio.sleep(0)
            await node.perform(ending)
            with pytest.raises(EffectError, match="given up"):
                await resume

    asyncio.run(story())
    assert node.host.condition == condition


def test_a_kill_does_not_wait_for_stops_that_hang_in_libvirt():
    node = Crowded()
    node.host.call.driver.ensure_instance_ended = lambda uuid, force: True

    async def story():
        async with node.hanging(STOP, LINES_MOST):
            await node.perform(replace(STOP, reason=Reason.STORAGE))

    asyncio.run(story())
    assert node.host.condition == OFF


def test_the_retries_of_one_vm_leave_the_shared_threads_to_the_others():
    node = Crowded()

    async def story():
        async with contextlib.AsyncExitStack() as stack:
            for retries in range(ROUTINE_MOST):
                await stack.enter_async_context(node.hanging(MARK, retries + 1, ["db"]))
            await node.perform(MARK)

    asyncio.run(story())
    assert node.host.label
