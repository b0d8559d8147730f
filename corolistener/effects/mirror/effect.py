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
from corolistener.effects.mirror.tools import Tools, mirror_error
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
            run_files.create_directories()
            run_files.remove_stale_permits()
            watch.records = run_files.read_records()
        except OSError as error:
            raise mirror_error(files.describe_error(error, names.RUN)) from None
        self._inherited = set(watch.records)
        watching = (
            watch.post_listings_forever,
            watch.watch_drbd_events,
            watch.poll_volume_group,
            watch.poll_address_and_ports,
            watch.poll_write_latency,
        )
        tending = (
            self._retry_lost_handler_calls,
            self._adopt_inherited_resources,
            self._pace.adjust_rates_forever,
            watch.idle_disks.keep_testing,
        )
        self._tasks = [asyncio.create_task(self._run_and_restart_on_error(job)) for job in (*watching, *tending)]

    async def close(self) -> None:
        """Stop watching. Devices and permits stay."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tools.close()

    async def perform(self, action: ChangeMirror) -> Outcome:
        """Do a step, and post a listing, even after a failure. Raises EffectError."""
        if action.step is MirrorStep.DELETE:
            with self._watch.volumes.abort_zeroing_meanwhile(action.mirror):
                return await self._perform_in_lane(action, MirrorStep.MAKE.lane)
        return await self._perform_in_lane(action, action.step.lane)

    async def _perform_in_lane(self, action: ChangeMirror, lane: str) -> Outcome:
        async with self._lanes[lane, action.mirror.name]:
            outcome = Outcome(Result.DONE)
            try:
                if self._watch.no_listing and lane != MirrorStep.PERMIT.lane:
                    await self._watch.await_fresh_listing()
                if action.step is MirrorStep.CONNECT:
                    await self._adopt_if_inherited(action.mirror.name)
                if action.repairs:
                    await self._steps.remove_failed_source_note(action.mirror)
                await self._dispatch_step(action)
            except EffectError as error:
                outcome = Outcome(Result.FAILED, error.why)
            except OSError as error:
                outcome = Outcome(Result.FAILED, files.describe_error(error, names.RUN))
            await self._watch.await_fresh_listing()
            return outcome

    async def _dispatch_step(self, action: ChangeMirror) -> None:
        match action.step:
            case MirrorStep.VERIFY:
                await self._steps.verify(action.mirror, action.offset)
            case MirrorStep.PROMOTE:
                await self._steps.promote(action.mirror, action.qcow2)
            case _:
                await getattr(self._steps, action.step.value)(action.mirror)

    async def _run_and_restart_on_error(self, job: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                return await job()
            except Exception:  # noqa: BLE001 - without its listings, a frozen mirror would never get a permit
                self._bug(traceback.format_exc())
                await asyncio.sleep(AGAIN_S)

    async def _adopt_inherited_resources(self) -> None:
        """Adopt the resources of an earlier daemon. A listing comes first, because the handler needs its marks."""
        while self._inherited:
            for name in sorted(self._inherited):
                with contextlib.suppress(EffectError, OSError):  # the next round tries again, and so does the step CONNECT
                    async with self._lanes[MirrorStep.CONNECT.lane, name]:
                        await self._adopt_if_inherited(name)
            await asyncio.sleep(AGAIN_S)

    async def _adopt_if_inherited(self, name: str) -> None:
        if name in self._inherited and name in self._watch.records:
            await self._watch.await_fresh_listing()
            await self._steps.adopt_resource(self._watch.records[name])
        self._inherited.discard(name)

    async def _retry_lost_handler_calls(self) -> None:
        """Make DRBD call the handler again for each mirror that is stuck for STUCK_S, until cancelled. DRBD calls its handler
        once. A primary that stays frozen in spite of its permit has lost that call."""
        while True:
            suspects = list(filter(self._is_frozen_despite_permit, self._watch.records))
            await asyncio.sleep(STUCK_S)
            for name in suspects:
                with contextlib.suppress(EffectError):  # the next round tries again
                    await self._call_handler_if_stuck(name)

    async def _call_handler_if_stuck(self, name: str) -> None:
        lane = self._lanes[MirrorStep.DISCONNECT.lane, name]
        if self._is_frozen_despite_permit(name) and not lane.locked():
            async with lane:
                await self._steps.trigger_fence_handler(self._watch.records[name])
                await self._watch.await_fresh_listing()

    def _is_frozen_despite_permit(self, name: str) -> bool:
        state = self._watch.resource_state(name)
        waits = state.primary and state.awaits_handler and state.link is not Link.CONNECTED
        return waits and state.disk is Disk.UP_TO_DATE and names.permit_path(name).exists()
