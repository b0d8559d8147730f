"""Saves the core's journal of steps."""

import contextlib
import json
import os
import time
from pathlib import Path

from corolistener.engine.journal import Journal

ABORTED = "aborted"
ABORTED_MOST = 5


def save(journal: Journal, state: str, why: str, secrets: bool) -> str:
    """Write the journal to a file in the state directory. Passwords are included only if `secrets` is True.

    Returns the file's path, or an error text if writing failed.
    """
    path = Path(state, f"journal-{why}-{time.strftime('%Y%m%dT%H%M%S')}{'-secrets' * secrets}")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600), "w") as file:
            for line in journal.dump_lines(secrets):
                file.write(line + "\n")
    except OSError as error:
        return json.dumps(f"not written: {error.strerror}")
    return str(path)


def save_before_abort(journal: Journal, state: str) -> str:
    """Like `save`. The next process may break too, so only the first of these files and the newest ones are kept."""
    path = save(journal, state, ABORTED, secrets=False)
    with contextlib.suppress(OSError):
        for each in sorted(Path(state).glob(f"journal-{ABORTED}-*"))[1:-ABORTED_MOST]:
            each.unlink()
    return path
