"""The effects of the lanes `volumes` and `release`: they run the storage hook. vmmgr_hooks/storage describes the contract."""

import asyncio
import os
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from corolistener.core.model import need_texts
from corolistener.core.model.config import NodeEntry
from corolistener.core.model.needs import limit_lacks
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.protocol.actions import ACTIVE, FreeDisks, SetVolumes
from corolistener.core.protocol.events import Outcome, Result
from corolistener.errors import EffectError
from corolistener.host.programs import Program, Programs, describe_exit, explain_start_error
from corolistener.host.threads import run_in_thread

CHANGE_S = 45.0
STATUS_S = 15.0
RELEASE_S = 20.0


class StorageHook:
    """Changes and lists the volumes in `groups`. `listed` is called after each attempt to list them."""

    def __init__(self, hook: str, groups: Sequence[str], listed: Callable[[], None]) -> None:
        self._hook = hook
        self._groups = tuple(groups)
        self._listed = listed
        self._programs = Programs()
        self._reached: frozenset[str] = frozenset()
        self._volumes: frozenset[str] = frozenset()

    async def perform(self, action: SetVolumes) -> Outcome:
        """Carry out the action. Raises EffectError if the volumes cannot be listed; this node then reaches no group."""
        errors = await self._change_volumes("deactivate", action.deactivate) + await self._change_volumes(
            "activate", action.activate
        )
        lines: list[tuple[str, str]] = []
        try:
            lines = await self._list_volumes()
        finally:
            self._record_listing(lines)
        return Outcome(Result.DONE, facts=(*((word, path) for word, path in lines if word == ACTIVE), *errors))

    async def release_lost_nodes_disks(self, action: FreeDisks, disks_of: Callable[[Vm], Iterable[str]]) -> Outcome:
        """Call the hook for all lost nodes at once. `disks_of` may block, or raise EffectError."""

        async def release_for_node(node: NodeEntry) -> str:
            vms = [vm for holder, vm in action.held if holder == node]
            try:
                disks = await run_in_thread(lambda: sorted({disk for vm in vms for disk in disks_of(vm)}))
                ended, _ = await self._run_hook("release", [node.name or node.address, node.address, *disks], RELEASE_S)
            except EffectError as error:
                return error.why
            return f"{self._hook} release: {_describe_exit(ended)}" if ended.code else ""

        whys = await asyncio.gather(*map(release_for_node, dict.fromkeys(node for node, _ in action.held)))
        return Outcome(Result.FAILED, "; ".join(filter(None, whys))) if any(whys) else Outcome(Result.DONE)

    def capacity_with_volumes(self, capacity: Capacity, needs: Iterable[str]) -> Capacity:
        """Add the groups that this node reaches, and the needed volumes that they lack. An inactive volume is not missing."""
        wanted = need_texts.parse_needs(needs).volumes
        missing = [each for each in wanted if os.path.dirname(each) in self._reached and each not in self._volumes]
        storages = capacity.storages.difference(self._groups) | self._reached
        return replace(capacity, storages=storages, lacks=limit_lacks([*capacity.lacks, *map(need_texts.volume_need, missing)]))

    def _record_listing(self, lines: list[tuple[str, str]]) -> None:
        self._reached = frozenset(path for word, path in lines if word == "reached" and path in self._groups)
        self._volumes = frozenset(path for word, path in lines if word in (ACTIVE, "inactive"))
        self._listed()

    async def _change_volumes(self, verb: str, volumes: Sequence[str]) -> list[tuple[str, str]]:
        """Return an error message for each volume if the hook fails. The listing shows which volumes that concerns."""
        try:
            ended = await self._run_hook(verb, volumes, CHANGE_S) if volumes else None
        except EffectError as error:
            return [(each, error.why) for each in volumes]
        if ended is None or not ended[0].code:
            return []
        said = dict(line.partition(": ")[::2] for line in ended[0].stderr_lines())
        return [(each, said.get(each) or _describe_exit(ended[0])) for each in volumes]

    async def _list_volumes(self) -> list[tuple[str, str]]:
        ended, output = await self._run_hook("status", self._groups, STATUS_S)
        if ended.code:
            raise EffectError("SetVolumes", f"{self._hook} status: {_describe_exit(ended)}")
        return [line.strip().partition(" ")[::2] for line in output.splitlines()]

    async def _run_hook(self, verb: str, paths: Sequence[str], limit_s: float) -> tuple[Program, str]:
        try:
            async with asyncio.timeout(limit_s):
                return await self._programs.run_with_output([self._hook, verb, *paths], b"")
        except TimeoutError:
            raise EffectError("SetVolumes", f"{self._hook} {verb} has not ended after {limit_s:.0f} s") from None
        except OSError as error:
            raise EffectError("SetVolumes", f"{self._hook} {explain_start_error(error, '[vms]')}") from None


def _describe_exit(ended: Program) -> str:
    return ": ".join(filter(None, (describe_exit(ended.code), ended.last_stderr_line())))
