"""Saves the core's journal of steps."""

import json
import os
import time
from pathlib import Path

from corolistener.engine.journal import Journal


def save(journal: Journal, state: str, why: str, secrets: bool) -> str:
    """Write the journal to a file in the state directory. Passwords are included only if `secrets` is True.

    Returns the file's path, or an error text if writing failed.
    """
    path = Path(state, f"journal-{why}-{time.strftime('%Y%m%dT%H%M%S')}{'-secrets' * secrets}")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600), "w") as file:
            for line in journal.lines(secrets):
                file.write(line + "\n")
    except OSError as error:
        return json.dumps(f"not written: {error.strerror}")
    return str(path)
