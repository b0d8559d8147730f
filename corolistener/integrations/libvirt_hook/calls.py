"""The entry of libvirt's hook. Standard input has the VM's XML.

libvirt waits for each call, and imports are most of a call's time. So an operation imports only its own modules.
"""

import sys
from xml.etree import ElementTree

from corolistener.integrations.libvirt_hook import owners


def main(operation: str, managed: str, record: str, libvirt: str, marks: str) -> None:
    """Do the work of one operation of the hook. Exits with `refusals.REFUSED` if that operation must fail.

    - `managed`: the list of managed VMs.
    - `record`: unused. The hook of 0.8.0 passes it, and the package of 0.8.0 needs it.
    - `libvirt`: the directory of qemu.conf.
    - `marks`: the directory of the mirrors' marks.
    """
    domain = ElementTree.parse(sys.stdin.buffer).getroot()
    match operation:
        case "start":
            from corolistener.integrations.libvirt_hook import formats

            formats.refuse_harmful_qcow2_use(domain, libvirt, marks)
            owners.give_devices(domain, libvirt)
        case "started" if owners.is_managed(domain, managed):
            from corolistener.integrations.libvirt_hook import resume

            resume.refuse_unwritable_arrival(domain, libvirt)
        case "stopped":
            owners.protect_images(domain, managed, libvirt)
        case "release":
            owners.release_images(domain, libvirt)
        case _:
            pass
