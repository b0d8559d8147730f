"""Last words: why this node may be reset or fenced, in a small file that is on the disk before that happens.

The log and the store do not wait for the disk, so a reset costs them exactly the seconds that explain it. This file is synced.
It is written as soon as the node is in danger, and removed when the danger is over. A thread does both: a disk may hang.
"""

import contextlib
import json
import queue
import threading
from collections.abc import Callable
from pathlib import Path

from corolistener.effects import files

NAME = "last-words"
SIZE_MOST = 1 << 20
Words = dict[str, str]


def read(directory: str) -> Words:
    """Return the words in the state directory; empty if there are none, or if they are damaged. Blocks."""
    with contextlib.suppress(OSError, ValueError, AttributeError):
        found = json.loads(files.read(Path(directory, NAME), SIZE_MOST, follow=False)[0])
        return {name: str(value) for name, value in found.items()}
    return {}


class WordsFile:
    """The file in the state directory. `failed` is called in the thread, with the reason, when writing begins to fail."""

    def __init__(self, directory: str, failed: Callable[[str], None]) -> None:
        self._path, self._failed = Path(directory, NAME), failed
        self._waiting: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._words: Words = {}
        self._thread = threading.Thread(target=self._write, name=NAME, daemon=True)
        self._thread.start()

    def put(self, words: Words) -> None:
        """Replace the words. Empty words remove the file. Never waits."""
        self._words = words
        if self._waiting.empty():
            self._waiting.put(True)

    def close(self, limit_s: float) -> None:
        """Wait for the disk, for at most this time."""
        self._waiting.put(False)
        self._thread.join(limit_s)

    def _write(self) -> None:
        failing = False
        while self._waiting.get():
            try:
                if words := self._words:
                    files.put(self._path, json.dumps(words).encode(), files.Owner(0o600), self._path.with_suffix(".new"))
                else:
                    self._path.unlink(missing_ok=True)
                    files.sync_directory(self._path.parent)
                failing = False
            except OSError as error:
                if not failing:
                    self._failed(files.words(error, self._path))
                failing = True
