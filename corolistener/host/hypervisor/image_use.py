"""Which definitions of a disk harm a qcow2 image on a mirror. libvirt's hook refuses them, and `check` warns beforehand."""

from xml.etree.ElementTree import Element


def describe_harm(disk: Element) -> str:
    """Return the harm, as the end of a sentence about the image, or ''.

    QEMU ends an IDE write without DMA before it pauses the guest, even if that write has found no room.
    """
    if disk.find("readonly") is not None:
        return ""
    if disk.find("driver[@type='qcow2']") is None:
        return "which the guest would destroy as a raw disk"
    if disk.find("target[@bus='ide']") is not None:
        return "and IDE can lose a write when that is full, unlike virtio, SCSI or SATA"
    return ""
