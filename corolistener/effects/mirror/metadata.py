"""Reads and changes the metadata of a detached copy, on DRBD 8.4; `read_size` also on 9. All functions raise EffectError."""

import re
import secrets

from corolistener.core.mirrors.trust import Metadata
from corolistener.core.model.mirrors import SECTOR, Disk, Mirror
from corolistener.effects.mirror import names
from corolistener.effects.mirror.tools import Tools, mirror_error
from corolistener.host.drbd_kernel import is_drbd_9_loaded

BITMAP_UUID = 1
CONSISTENT = 4
WAS_UP_TO_DATE = 5
PRIMARY = 6
CONNECTED = 7
PEER_OUTDATED = 9
CRASHED = 10
"""The places of fields in the line of `drbdmeta get-gi`. `set-gi` keeps the fields that are left empty."""


async def read_state(tools: Tools, group: str, row: Mirror) -> Metadata:
    fields = (await _run_drbdmeta(tools, group, row, "get-gi")).strip().split(":")
    if len(fields) <= CRASHED:
        raise mirror_error("`drbdmeta get-gi` prints no flags; install drbd-utils 9")
    if fields[CONSISTENT] != "1":
        disk = Disk.INCONSISTENT
    elif fields[WAS_UP_TO_DATE] != "1":
        disk = Disk.OUTDATED
    else:
        disk = Disk.CONSISTENT
    return Metadata(
        disk=disk,
        connected=fields[CONNECTED] == "1",
        peer_outdated=fields[PEER_OUTDATED] == "1",
        leads=bool(fields[BITMAP_UUID].strip("0")),
        crashed="1" in (fields[PRIMARY], fields[CRASHED]),
    )


async def read_size(tools: Tools, group: str, row: Mirror) -> int:
    """Return the bytes that the device last had, or 0 if it was never attached."""
    options = ["--node-id=0"] if is_drbd_9_loaded() else []  # the size is the same for each id
    found = re.search(r"last agreed size: [^(:]*\((\d+) sectors\)", await _run_drbdmeta(tools, group, row, "show-gi", *options))
    return 0 if found is None else int(found[1]) * SECTOR


async def write_changes(tools: Tools, group: str, row: Mirror, found: Metadata, wanted: Metadata) -> None:
    """Store what `trust.metadata_for_attach` may have changed."""
    if wanted == found:
        return
    changes: dict[int, object] = {
        WAS_UP_TO_DATE: int(wanted.disk is Disk.CONSISTENT),
        CONNECTED: int(wanted.connected),
        PEER_OUTDATED: int(wanted.peer_outdated),
    }
    if wanted.leads and not found.leads:
        changes[BITMAP_UUID] = secrets.token_hex(8)
    line = ":".join(str(changes.get(place, "")) for place in range(PEER_OUTDATED + 1))
    await _run_drbdmeta(tools, group, row, "set-gi", line, "--force")


async def _run_drbdmeta(tools: Tools, group: str, row: Mirror, *words: str) -> str:
    minor = str(names.drbd_minor(row.slot))
    version = "v09" if is_drbd_9_loaded() else "v08"
    return await tools.run("drbdmeta", minor, version, names.meta_path(group, row.name), "flex-external", *words)
