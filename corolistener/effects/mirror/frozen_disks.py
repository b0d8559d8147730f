"""Tests the disks of frozen primaries, to which DRBD makes no request (safety rule 52, point 11). A test changes nothing."""

import asyncio
from collections.abc import Callable, Set
from functools import partial
from pathlib import Path

from corolistener.effects.mirror import names, surface
from corolistener.host.threads import detached

EVERY_S = 1.0
SILENCE_S = 5.0
"""A dying disk may take a minute to report an error."""


class FrozenDisks:
    """`failing`: the mirrors whose last test has failed, or is overdue. `changed` is called when that changes."""

    def __init__(self, group: str, changed: Callable[[], None]) -> None:
        self.failing: set[str] = set()
        self._group = group
        self._changed = changed
        self._frozen: Set[str] = set()
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def follow(self, frozen: Set[str]) -> None:
        """Test the mirrors of these names until the next call. Each has at most one read in flight."""
        self._frozen = frozen
        for name in frozen - self._tasks.keys():
            self._tasks[name] = asyncio.create_task(self._keep_testing(name))

    def close(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    async def _keep_testing(self, name: str) -> None:
        try:
            while name in self._frozen:
                await self._test(name)
                await asyncio.sleep(EVERY_S)
        finally:
            del self._tasks[name]
            self._note(name, works=True)

    async def _test(self, name: str) -> None:
        overdue = asyncio.get_running_loop().call_later(SILENCE_S, partial(self._note, name, works=False))
        try:
            self._note(name, await detached(partial(self._works, name)))
        finally:
            overdue.cancel()

    def _works(self, name: str) -> bool:
        """One of the two volumes is enough, because the other may have a bad sector. Blocks."""
        paths = (names.meta_path(self._group, name), names.volume_path(self._group, name))
        try:
            return any(surface.answers(Path(each)) for each in paths)
        except OSError:  # a missing link, for example, says nothing about the disk
            return True

    def _note(self, name: str, works: bool) -> None:
        if works and name in self.failing:
            self.failing.remove(name)
            self._changed()
        elif not works and name not in self.failing:
            self.failing.add(name)
            self._changed()
