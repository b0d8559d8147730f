"""Removes the folder of a VM a week after its last use. A mark in the folder carries the time over restarts. Raises OSError."""

import shutil
import time
from pathlib import Path

FORGOTTEN = "forgotten"
FORGET_S = 7 * 86_400


def mark_in_use(folder: Path) -> None:
    """Record that the folder is in use."""
    (folder / FORGOTTEN).unlink(missing_ok=True)


def mark_unused_or_remove(folder: Path) -> None:
    """Record that the folder is not in use, and remove it if that has lasted for FORGET_S."""
    mark = folder / FORGOTTEN
    if not mark.exists():
        mark.touch(0o600)
    elif time.time() > mark.stat().st_mtime + FORGET_S:
        shutil.rmtree(folder)
