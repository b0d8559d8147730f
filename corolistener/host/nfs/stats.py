"""Reads what an NFSv4 server has granted to a mount. That table lacks the server's address, so the mount point is the key."""

import contextlib
import os
import re
from pathlib import Path

MOUNT_STATS = "/proc/self/mountstats"


def read_nfs4_fields(table: str, point: str) -> dict[str, str]:
    """Return fields such as `lease_time` and `pnfs` of the uppermost mount at this point; {} if they are unknown."""
    escaped = re.sub(r"[ \t\n\\]", lambda found: f"\\{ord(found[0]):03o}", point or "/")
    with contextlib.suppress(OSError):
        for mount in reversed(os.fsdecode(Path(table).read_bytes()).split("\ndevice ")):
            if f" mounted on {escaped} with " in mount and (line := re.search(r"\tnfsv4:\t(.*)", mount)):
                return dict(each.partition("=")[::2] for each in line[1].split(","))
    return {}
