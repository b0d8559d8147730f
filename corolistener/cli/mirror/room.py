"""The room for snapshots on mirrors with a qcow2 image. It is read from the volume below DRBD (safety rule 52, point 8).

The mirror's upkeep row has the room, because the fields of the mirror's own row never change. That row also says whether a
mirror is an image, because a guest can write any header to its raw disk. The used clusters are counted: libvirt knows only the
highest write since QEMU's start, and never sees that a deleted snapshot has freed room.
"""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterable, Iterator

from corolistener.answers.mirrors import MirroredDisk
from corolistener.cli.common import session
from corolistener.cli.mirror import sizes
from corolistener.core.model.mirrors import SIZE_LEAST
from corolistener.core.model.sizes import format_bytes
from corolistener.effects.mirror import names
from corolistener.host import qcow2_use, workers
from corolistener.host.qcow2_use import Use

SILENCE_S = 10.0
"""How long one image may take."""
END_S = 1.0
ANSWER_MOST = 4096
TABLES_SHARE = 1024
"""The tables of a full image take less than this part of the guest's disk."""


def minimum_bytes(disk: int) -> int:
    """Return the room with which a guest can fill a disk of this size, as long as it has no snapshot."""
    return max(SIZE_LEAST, disk // TABLES_SHARE)


def measure_image_usage(mirrors: Iterable[MirroredDisk], me: int, group: str | None) -> dict[str, Use]:
    """Return the use of each image by its mirror's name. It needs root, a current copy on this host, and a working disk."""
    readable = [each["name"] for each in mirrors if each["snapshots"] and each["stage"] == "ready" and _is_current(each, me)]
    if not group or not readable:
        return {}
    volumes = {names.volume_path(group, name): name for name in readable}
    found = {}
    line, worker = workers.spawn([qcow2_use.__file__, *volumes], ())
    with line, contextlib.suppress(TimeoutError):
        line.settimeout(SILENCE_S)
        while answer := line.recv(ANSWER_MOST):
            path, disk, used = json.loads(answer)
            found[volumes[path]] = Use(disk, used)
    worker.kill()
    with contextlib.suppress(subprocess.TimeoutExpired):
        worker.wait(END_S)
    return found


def _is_current(mirror: MirroredDisk, node: int) -> bool:
    return any(each["node"] == node and each["state"] == "current" for each in mirror["copies"])


def usage_lines(config: str | None, mirrors: Iterable[MirroredDisk], me: int) -> Iterator[str]:
    """Yield what `mirror list` adds about the images."""
    images = [each for each in mirrors if each["snapshots"] and each["stage"] == "ready"]
    found = {}
    if images and os.geteuid() == 0:
        found = measure_image_usage(images, me, session.load_settings(config).vms.mirror_group)
    for mirror in images:
        use = found.get(mirror["name"])
        if use is None:
            yield f"{mirror['name']} holds a qcow2 image; root sees its use on a host with a current copy"
            continue
        yield describe_usage(mirror, use)
        if why := shortage_warning(mirror, use):
            yield why


def describe_usage(mirror: MirroredDisk, use: Use) -> str:
    taken = f"{format_bytes(use.used)} of {format_bytes(mirror['size'])}"
    return f"{mirror['name']} holds a qcow2 disk of {format_bytes(use.disk)}, which takes {taken} with its snapshots"


def shortage_warning(mirror: MirroredDisk, use: Use) -> str:
    """Return why the guest may soon pause on a full mirror, with the remedy, or ''."""
    name = mirror["name"]
    size = mirror["size"]
    room = size - use.disk
    if room < minimum_bytes(use.disk):
        grow = (
            f"`corolistener mirror grow {name} "
            f"{sizes.format_exact(use.disk + max(mirror['snapshots'], minimum_bytes(use.disk)))}`"
        )
        return f"{name} has no room for all of its guest's disk, and the guest pauses when it is full: run {grow}"
    free = max(0, size - use.used)
    if free < room / 2:
        grow = f"`corolistener mirror grow {name} {sizes.format_exact(size + room)}`"
        mend = f"run {grow}, or delete a snapshot before it is full"
        return f"{name} has {format_bytes(free)} left, and its guest pauses when it is full: {mend}"
    return ""
