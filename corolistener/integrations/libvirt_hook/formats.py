"""Keeps a guest from getting a mirror's qcow2 image as a raw disk, or on IDE. Both can lose data.

The daemon marks these mirrors before it makes their links. The disk is not read: a read of a frozen mirror hangs, and a
guest can write any header to its raw disk.
"""

import glob
import os
import sys
from pathlib import Path
from xml.etree.ElementTree import Element

from corolistener.integrations.libvirt_hook.sources import paths_of

REFUSED = 3
"""The hook fails only for this exit status, so that a broken Python prevents no start."""


def refuse_harmful(domain: Element, libvirt: str, marks: str) -> None:
    """Exit if the VM would harm the image of a marked mirror. Each mark in the directory `marks` has a mirror's path."""
    links = [Path(each).read_text() for each in glob.glob(f"{glob.escape(marks)}/*.qcow2")]
    images = {os.path.realpath(link): link for link in links}
    if not images:
        return
    for disk in domain.iterfind("devices/disk"):
        source = disk.find("source")
        harm = _harm(disk)
        if source is None or not harm:
            continue
        for path in paths_of(source, libvirt):
            if path.startswith("/dev/") and (link := images.get(os.path.realpath(path))):  # a share may hang
                why = f"{link} holds a qcow2 image, {harm}"
                mend = f"give virt-install `--disk {link},cache=none,driver.type=qcow2,bus=virtio`, or use `virsh edit`"
                print(f"corolistener: {domain.findtext('name')} does not start: {why}; {mend}", file=sys.stderr)
                sys.exit(REFUSED)


def _harm(disk: Element) -> str:
    """QEMU ends an IDE write without DMA before it pauses the guest, even if that write has found no room."""
    if disk.find("driver[@type='qcow2']") is None:
        return "which the guest would destroy as a raw disk"
    if disk.find("target[@bus='ide']") is not None and disk.find("readonly") is None:
        return "and IDE can lose a write when that is full, unlike virtio, SCSI or SATA"
    return ""
