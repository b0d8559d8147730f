"""The effect of the lanes of the kind `mirror`."""

import asyncio
import contextlib
import traceback
from collections import defaultdict
from collections.abc import Awaitable, Callable

from corolistener.core.model.mirrors import Disk, Link
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorsSeen, MirrorStep
from corolistener.effects.mirror import names, run_files
from corolistener.effects.mirror.pace import Pace
from corolistener.effects.mirror.steps import Site, Steps
from corolistener.effects.mirror.tools import Tools, failure
from corolistener.effects.mirror.watch import AGAIN_S, Watch
from corolistener.errors import EffectError
from corolistener.host import files

STUCK_S = 5.0


class MirrorEffect:
    """`post` gets each changed listing, and `bug` the trace of an unexpected error."""

    def __init__(self, site: Site, post: Callable[[MirrorsSeen], None], bug: Callable[[str], None]) -> None:
        self._tools = Tools()
        self._watch = Watch(site.group, self._tools, site.address, post)
        self._steps = Steps(site, self._tools, self._watch)
        self._pace = Pace(self._tools, self._watch, site.limit_mib)
        self._bug = bug
        self._lanes: defaultdict[tuple[str, str], asyncio.Lock] = defaultdict(asyncio.Lock)
        self._inherited: set[str] = set()
        self._tasks: list[asyncio.Task[None]] = []

    def open(self) -> None:
        """Begin to watch. Raises EffectError."""
        watch = self._watch
        try:
            run_files.prepare()
            run_files.remove_stale_permits()
            watch.records = run_files.records()
        except OSError as error:
            raise failure(files.words(error, names.RUN)) from None
        self._inherited = set(watch.records)
        watching = (watch.keep_listing, watch.follow_events, watch.follow_group, watch.follow_network, watch.follow_latency)
        tending = (self._revive_handlers, self._adopt_all, self._pace.keep, watch.idle_disks.keep_testing)
        self._tasks = [asyncio.create_task(self._lasting(job)) for job in (*watching, *tending)]

    async def close(self) -> None:
        """Stop watching. Devices and permits stay."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tools.close()

    async def perform(self, action: ChangeMirror) -> Outcome:
        """Do a step, and post a listing, even after a failure. Raises EffectError."""
        if action.step is MirrorStep.DELETE:
            with self._watch.volumes.abandoning(action.mirror):
                return await self._perform(action, MirrorStep.MAKE.lane)
        return await self._perform(action, action.step.lane)

    async def _perform(self, action: ChangeMirror, lane: str) -> Outcome:
        async with self._lanes[lane, action.mirror.name]:
            outcome = Outcome(Result.DONE)
            try:
                if self._watch.no_listing and lane != MirrorStep.PERMIT.lane:
                    await self._watch.listed()
                if action.step is MirrorStep.CONNECT:
                    await self._adopt(action.mirror.name)
                if action.repairs:
                    await self._steps.forget_failure(action.mirror)
                await self._step(action)
            except EffectError as error:
                outcome = Outcome(Result.FAILED, error.why)
            except OSError as error:
                outcome = Outcome(Result.FAILED, files.words(error, names.RUN))
            await self._watch.listed()
            return outcome

    async def _step(self, action: ChangeMirror) -> None:
        match action.step:
            case MirrorStep.VERIFY:
                await self._steps.verify(action.mirror, action.offset)
            case MirrorStep.PROMOTE:
                await self._steps.promote(action.mirror, action.qcow2)
            case _:
                await getattr(self._steps, action.step.value)(action.mirror)

    async def _lasting(self, job: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                return await job()
            except Exception:  # noqa: BLE001 - without its listings, a frozen mirror would never get a permit
                self._bug(traceback.format_exc())
                await asyncio.sleep(AGAIN_S)

    async def _adopt_all(self) -> None:
        """Adopt the resources of an earlier daemon. A listing comes first, because the handler needs its marks."""
        while self._inherited:
            for name in sorted(self._inherited):
                with contextlib.suppress(EffectError, OSError):  # the next round tries again, and so does the step CONNECT
                    async with self._lanes[MirrorStep.CONNECT.lane, name]:
                        await self._adopt(name)
            await asyncio.sleep(AGAIN_S)

    async def _adopt(self, name: str) -> None:
        if name in self._inherited and name in self._watch.records:
            await self._watch.listed()
            await self._steps.adopt(self._watch.records[name])
        self._inherited.discard(name)

    async def _revive_handlers(self) -> None:
        """DRBD calls its handler once. A primary that stays frozen in spite of its permit has lost that call."""
        while True:
            suspects = list(filter(self._is_stuck, self._watch.records))
            await asyncio.sleep(STUCK_S)
            for name in suspects:
                with contextlib.suppress(EffectError):  # the next round tries again
                    await self._revive(name)

    async def _revive(self, name: str) -> None:
        lane = self._lanes[MirrorStep.DISCONNECT.lane, name]
        if self._is_stuck(name) and not lane.locked():
            async with lane:
                await self._steps.call_handler(self._watch.records[name])
                await self._watch.listed()

    def _is_stuck(self, name: str) -> bool:
        state = self._watch.resource(name)
        waits = state.primary and state.awaits_handler and state.link is not Link.CONNECTED
        return waits and state.disk is Disk.UP_TO_DATE and names.permit(name).exists()
