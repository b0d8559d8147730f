"""The effect of lane `store`: writes this node's replica of the ledger to disk, so that it survives a power loss.

The calls run in a separate thread, one after the other. So a hanging disk cannot block the daemon, and a delayed write cannot
overwrite a newer write. After a failure or a timeout, the next write stores the whole ledger instead of only a change.
"""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from corolistener.core.protocol.actions import NoteAbstention, Record
from corolistener.core.protocol.events import LedgerRecalled, Outcome, Result
from corolistener.effects.ledger.sqlite import LedgerFile
from corolistener.errors import EffectError
from corolistener.host import files

T = TypeVar("T")
Aside = Callable[[Path, str], None]
NOTE = "abstains"
"""An empty file in the run directory (core/ledger/abstention)."""


class Memory:
    """Stores the ledger in a directory. The callback `aside` gets the new path of a rejected ledger file, and the reason."""

    def __init__(self, directory: str, run: str, aside: Aside) -> None:
        self._note = Path(run, NOTE)
        self._file = LedgerFile(Path(directory))
        self._aside = aside
        self._thread = ThreadPoolExecutor(1, "memory")

    async def load_ledger(self) -> LedgerRecalled:
        """Load the ledger from disk. Raises ConfigError or EffectError if it cannot be read (see `LedgerFile.load_ledger`)."""
        return await self._run_in_thread(lambda: replace(self._file.load_ledger(), abstains=os.path.lexists(self._note)))

    async def perform(self, action: Record | NoteAbstention) -> Outcome:
        """Carry out one action of lane `store`. Raises EffectError with the system's error message."""
        if isinstance(action, NoteAbstention):
            self._write_abstention_note(action.abstains)  # not in the thread, which may hang on the disk
        else:
            await self._run_in_thread(lambda: self._file.write_ledger(action))
        return Outcome(Result.DONE)

    def _write_abstention_note(self, abstains: bool) -> None:
        try:
            if abstains:
                self._note.touch(0o600)
            else:
                self._note.unlink(missing_ok=True)
        except OSError as error:
            raise EffectError("NoteAbstention", files.describe_error(error, self._note)) from None

    async def close(self) -> None:
        """Complete the current write, then close the file and stop the thread."""
        await self._run_in_thread(self._file.close)
        self._thread.shutdown(wait=False)

    async def _run_in_thread(self, work: Callable[[], T]) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        finally:
            found, self._file.aside = self._file.aside, []
            for path, why in found:
                self._aside(path, why)
