"""Checks of the mirrors that hold a qcow2 image: their room, and the VMs that name them. No check opens a mirror."""

import contextlib
import os
from collections.abc import Iterator

from corolistener.answers.mirrors import MirroredDisk
from corolistener.cli.checks.findings import ERROR, OK, WARNING, Finding, Found
from corolistener.cli.mirror import room
from corolistener.core.model import findings as codes
from corolistener.effects.vm.settings import has_libvirt
from corolistener.errors import EffectError

TOPIC = "mirrors"


def _qcow2_mirrors(found: Found) -> list[MirroredDisk]:
    if found.status is None or os.geteuid() != 0:
        return []
    return [each for each in found.status.get("mirrors", ()) if each["snapshots"]]


def check_snapshot_space(found: Found) -> Iterator[Finding]:
    """Report the room that is left on each mirror with a qcow2 image. Both hosts see a shortage, but only the owner reports it
    to the views."""
    if found.status is None:
        return
    me = found.status["node"]["id"]
    images = _qcow2_mirrors(found)
    uses = room.measure_image_usage(images, me, found.settings.vms.mirror_group)
    for mirror in images:
        use = uses.get(mirror["name"])
        if use is None:
            continue
        if why := room.shortage_warning(mirror, use):
            code = codes.MIRROR_FULL if mirror["owner"] == me else ""
            yield Finding(WARNING, TOPIC, why, mirror["path"], code=code)
        else:
            yield Finding(OK, TOPIC, room.describe_usage(mirror, use))


def check_disk_formats(found: Found) -> Iterator[Finding]:
    """Report each VM whose definition would harm the qcow2 image on its mirror. libvirt's hook refuses the start of such a VM.
    But no hook sees an edit, or a disk that is plugged in."""
    uri = found.settings.vms.uri
    paths = {each["path"] for each in _qcow2_mirrors(found)}
    if not paths or uri is None or not has_libvirt():
        return
    from corolistener.effects.vm import disk_users

    with contextlib.suppress(EffectError):  # another check reports that libvirt does not answer
        for vm, path, harm in disk_users.vms_that_would_harm_qcow2(uri, paths):
            text = f"{vm} does not start again, because this holds a qcow2 image, {harm}"
            on_ide = "on IDE, also set the target's bus='virtio' and a dev such as vda, and delete the disk's <address>"
            mend = f"stop {vm}, and set the driver's type='qcow2' in `virsh edit`; {on_ide}"
            yield Finding(ERROR, TOPIC, f"{text}: {mend}", path, code=codes.DISK_UNUSABLE, vm=vm)
