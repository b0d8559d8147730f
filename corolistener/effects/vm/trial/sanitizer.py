"""Removes the parts of a definition for which `domxml-to-native` would touch the host or the shared storage.

Read in the sources of libvirt 9.0 and 11.3. The needs of a VM (effects/vm/needs) cover most of these parts.
"""

from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from corolistener.effects.vm.newer_defaults import without_newer_defaults

NOWHERE = "/nonexistent/trial"
OMITTED_DEVICES = (
    # libvirt would create a tap device, label it for the VM, and run the interface's script.
    "interface",
    # These are devices of the host. libvirt would open some of them, and a real start could then find them busy.
    "hostdev",
    "tpm/backend[@type='passthrough']/..",
    "disk[@type='nvme']",
    "disk[@type='vhostvdpa']",
    # This volume is a directory, for which no block device can stand in.
    "disk[@type='volume']/driver[@type='fat']/..",
)


def strip_for_trial(text: bytes) -> str:
    """Return the XML with which libvirt may try this definition."""
    top = ElementTree.fromstring(without_newer_defaults(text.decode()))
    for devices in top.iterfind("devices"):
        for path in OMITTED_DEVICES:
            _remove_children(devices, path)
    _disable_auto_placement(top)
    for volume in top.iterfind("devices//*[@type='volume']"):
        _replace_volume_with_dummy(volume)
    for variables in top.iterfind("os/nvram"):
        _replace_nvram_path_with_dummy(variables)
    return ElementTree.tostring(top, "unicode")


def _remove_children(parent: Element, path: str) -> None:
    for child in parent.findall(path):
        parent.remove(child)


def _disable_auto_placement(top: Element) -> None:
    """libvirt asks numad only in a real start, and would refuse the trial for the lack of its advice."""
    _remove_children(top, "numatune/memory[@placement='auto']/..")
    for processors in top.iterfind("vcpu[@placement='auto']"):
        processors.set("placement", "static")


def _replace_volume_with_dummy(volume: Element) -> None:
    """libvirt would open the volume while it holds the pool's lock. It would also miss a volume that another host has made."""
    volume.set("type", "block")
    for source in volume.iterfind("source"):
        source.attrib = {"dev": NOWHERE}


def _replace_nvram_path_with_dummy(variables: Element) -> None:
    """libvirt 9 would look for the firmware's variables, which may lie on a share that hangs."""
    if (variables.text or "").strip():
        variables.text = NOWHERE
    for source in variables.iterfind("source[@file]"):
        source.set("file", NOWHERE)
