"""`mirror repair --zero-unreadable`. A disk replaces a bad sector when it is written.

The zeros bypass DRBD, which would detach the disk if that fails.
"""

import argparse
from pathlib import Path
from threading import Event

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.cli.mirror.consent import UNCHANGED, confirm_data_loss
from corolistener.cli.mirror.following import REPEAT, Follower, copy_on
from corolistener.core.model.mirrors import Sectors
from corolistener.effects.mirror import names, surface
from corolistener.effects.mirror.progress import Progress
from corolistener.errors import RequestRefused
from corolistener.text import mirror_text


def overwrite_with_zeros(args: argparse.Namespace, follower: Follower, mirror: MirroredDisk) -> None:
    """Overwrite the unreadable sectors of the copy that is needed. Raises RequestRefused."""
    copy = _needed_copy(follower, mirror)
    volume = Path(names.volume_path(copy["group"], args.name))
    sectors = mirror_text.unreadable_runs(copy) or _scan_for_unreadable(volume, mirror)
    if not sectors:
        print(f"all sectors of {volume} can be read", flush=True)
        return
    print(mirror_text.describe_unreadable(follower.node_name(follower.me), args.name, sectors))
    print("this destroys what the guest has in these sectors, or writes to them at this moment", flush=True)
    if args.dry_run:
        return
    confirm_data_loss(args, "Overwrite them with zeros?")
    follower.refresh_status()
    if copy_on(follower.require_same_mirror(mirror["id"]), follower.me)["unreadable"] != copy["unreadable"]:
        raise RequestRefused("refused", f"the state of {args.name} is different now, so {UNCHANGED}; {REPEAT}")
    try:
        size = surface.zero_unreadable_sectors(volume, mirror["sector"], sectors)
    except OSError as error:
        why = f"the disk does not take the zeros either: {error.strerror}"
        raise RequestRefused("failed", f"{volume}: {why}; copy the rest to a new disk, such as with ddrescue") from None
    print(f"{size} bytes are zeros now; check the guest's file systems", flush=True)
    if not copy["unreadable"]:
        print(f"the other copy keeps its data there: afterwards, run `corolistener mirror verify {args.name}`", flush=True)


def _needed_copy(follower: Follower, mirror: MirroredDisk) -> MirrorCopy:
    """Return the source of a rebuild, or a failed copy without a current one beside it. It must be this host's."""
    has_current = any(each["state"] == "current" for each in mirror["copies"])
    found = [each for each in mirror["copies"] if each["unreadable"] or (_is_detached(each) and not has_current)]
    if not found:
        raise RequestRefused("refused", f"no unreadable sector keeps {follower.name} from a repair; omit --zero-unreadable")
    for copy in found:
        if copy["node"] == follower.me:
            return copy
    raise RequestRefused("refused", f"the failing disk is that of {follower.node_name(found[0]['node'])}; {REPEAT} there")


def _is_detached(copy: MirrorCopy) -> bool:
    return copy["state"] == "failed" and not copy["failing"]


def _scan_for_unreadable(volume: Path, mirror: MirroredDisk) -> Sectors:
    """Read the whole volume, and return its unreadable sectors. The daemon reads only an attached copy."""
    print(f"reading all of {volume}", flush=True)
    try:
        return surface.find_unreadable_sectors(volume, mirror["sector"], Progress(), Event())
    except OSError as error:
        raise RequestRefused("failed", f"{volume}: {error.strerror}; see `dmesg`") from None
