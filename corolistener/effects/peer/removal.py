"""Records that the other nodes have removed this node, so that it never goes on alone with its old ledger (safety rule 30).

`config pull` learns that before the daemon runs, and cannot install a file that omits the node. So it leaves a note beside
corosync.conf. The note is about one content of that file, and is void after the next. All functions block.
"""

import contextlib
import hashlib
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files

DOUBT = "the other nodes have removed this node; run `corolistener leave --forget`, and join again"


def note_path(conf: Path) -> Path:
    """Return the path of the note that belongs to this corosync.conf."""
    return conf.with_name("corolistener-removed")


def _note_content(text: bytes) -> bytes:
    return f"# The successor of this corosync.conf omits this node.\n{hashlib.sha256(text).hexdigest()}\n".encode()


def write_note(conf: Path, text: bytes) -> None:
    """Write the note for the file's present `text`. Raises EffectError."""
    path = note_path(conf)
    try:
        files.write_atomically(path, _note_content(text), files.Owner(0o644), path.with_name(f".{path.name}.new"))
    except OSError as error:
        raise EffectError("removal", files.describe_error(error, path)) from None


def why_ledger_is_untrusted(conf: Path) -> str:
    """Return why this node must not trust its ledger, or ''."""
    with contextlib.suppress(OSError):
        if note_path(conf).read_bytes() == _note_content(conf.read_bytes()):
            return DOUBT
    return ""
