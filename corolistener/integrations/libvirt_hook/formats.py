"""Keeps a guest from getting a mirror's qcow2 image as a raw disk, or on IDE. Both can lose data.

The daemon marks these mirrors before it makes their links. The disk is not read: a read of a frozen mirror hangs, and a
guest can write any header to its raw disk.
"""

import contextlib
import glob
import os
from collections.abc import Iterator
from xml.etree.ElementTree import Element

from corolistener.host.hypervisor import image_use
from corolistener.integrations.libvirt_hook.refusals import exit_with_refusal
from corolistener.integrations.libvirt_hook.sources import paths_of_source


def refuse_harmful_qcow2_use(domain: Element, libvirt: str, marks: str) -> None:
    """Exit if the VM would harm the image of a marked mirror. Each mark in the directory `marks` has a mirror's path."""
    images = {os.path.realpath(link): link for link in _marked_mirror_paths(marks)}
    if not images:
        return
    for disk in domain.iterfind("devices/disk"):
        source = disk.find("source")
        harm = image_use.describe_harm(disk)
        if source is None or not harm:
            continue
        for path in paths_of_source(source, libvirt):
            if path.startswith("/dev/") and (link := images.get(os.path.realpath(path))):  # a share may hang
                why = f"{link} holds a qcow2 image, {harm}"
                mend = f"give virt-install `--disk {link},cache=none,driver.type=qcow2,bus=virtio`, or use `virsh edit`"
                exit_with_refusal(f"{domain.findtext('name')} does not start: {why}; {mend}")


def _marked_mirror_paths(marks: str) -> Iterator[str]:
    for each in glob.glob(f"{glob.escape(marks)}/*.qcow2"):
        with contextlib.suppress(FileNotFoundError), open(each) as mark:  # a mirror may just have left this host
            yield mark.read()
