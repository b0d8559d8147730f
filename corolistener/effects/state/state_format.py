"""The version of the files in the state directory, and of the event buffer in the run directory.

Raise FORMAT if an older daemon would misread a file. Other stored data has versions of its own:

- the ledger: SQLite's `user_version`;
- the event store: Alembic's revision;
- a journal: its first line;
- `held.json` and `corosync.conf.N.undone`: the key `format`;
- the metadata in a VM's definition: its XML namespace.

VMmanager's lock files need no version, because they are valid for one boot.
"""

import contextlib
from pathlib import Path

from corolistener.errors import ConfigError
from corolistener.host import files

NAME = "format"
FORMAT = 1
"""A directory without the file has format 1."""
SIZE_MOST = 64


def check_and_record_format(directory: str) -> None:
    """Record the format in the state directory. Raises ConfigError if a newer version wrote the directory. Blocks."""
    path = Path(directory, NAME)
    found = 0
    with contextlib.suppress(OSError, ValueError):
        found = int(files.read_limited(path, SIZE_MOST, follow=False)[0])
    if found > FORMAT:
        why = f"a newer corolistener wrote this directory (format {found}, this one knows {FORMAT}): upgrade corolistener"
        raise ConfigError(directory, 0, why)
    if found != FORMAT:
        with contextlib.suppress(OSError):  # a daemon starts on a full or read-only disk too
            files.write_atomically(path, b"%d\n" % FORMAT, files.Owner(0o600), path.with_suffix(".new"))
