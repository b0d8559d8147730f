"""The file `last-words`, which records why this node may be reset or fenced. It is written before the reset happens.

The log and the store are not synced to disk, so the entries that explain a reset would be lost. This file is synced. It is
written as soon as the node is at risk of a reset, and removed when the risk has passed. A separate thread writes and removes
the file, because a disk may hang. The incident tracker's memory (history/memory) is kept in the same way.

The node does not feed the watchdog while it writes, because a hanging disk would delay the reset. The file shows a danger, and
not that the reset has happened: effects/keeper/resets records that.
"""

import contextlib
import json
import os
import queue
import threading
from collections.abc import Callable, Mapping
from pathlib import Path

from corolistener.host import files

NAME = "last-words"
SIZE_MOST = 1 << 20
Words = dict[str, str]


def read_last_words(directory: str) -> Words:
    """Return the fields of the file `last-words` in the state directory; empty if the file is missing or damaged. Blocks."""
    return {name: str(value) for name, value in read_words_file(directory, NAME)[0].items()}


def read_words_file(directory: str, name: str) -> tuple[dict[str, object], float]:
    """Return the content of a `WordsFile`, and the Unix time of its last `write_in_background`; empty if it is missing or
    damaged. Blocks."""
    path = Path(directory, name)
    with contextlib.suppress(OSError, ValueError, AttributeError):
        return dict(json.loads(files.read_limited(path, SIZE_MOST, follow=False)[0]).items()), path.stat().st_mtime
    return {}, 0.0


class WordsFile:
    """Writes a JSON object to the file `name`. When writes begin to fail, the writer thread passes the reason to `failed`."""

    def __init__(self, directory: str, failed: Callable[[str], None], name: str = NAME) -> None:
        self._path = Path(directory, name)
        self._failed = failed
        self._waiting: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._words: Mapping[str, object] = {}
        self._thread = threading.Thread(target=self._write_until_closed, name=name, daemon=True)
        self._thread.start()

    def write_in_background(self, words: Mapping[str, object]) -> None:
        """Replace the content of the file, or remove the file if `words` is empty. Never blocks.

        If the content is unchanged, only the modification time is set, which does not wait for the disk.
        """
        self._words = words
        if self._waiting.empty():
            self._waiting.put(True)

    def close(self, limit_s: float) -> None:
        """Stop the thread. Waits at most `limit_s` for pending writes."""
        self._waiting.put(False)
        self._thread.join(limit_s)

    def _write_until_closed(self) -> None:
        failing = False
        written = None
        while self._waiting.get():
            try:
                if (words := self._words) and words == written and not failing:
                    os.utime(self._path, follow_symlinks=False)
                elif words:
                    files.write_atomically(
                        self._path, json.dumps(words).encode(), files.Owner(0o600), self._path.with_suffix(".new")
                    )
                else:
                    self._path.unlink(missing_ok=True)
                    files.sync_directory(self._path.parent)
                failing = False
                written = words
            except OSError as error:
                if not failing:
                    self._failed(files.describe_error(error, self._path))
                failing = True
