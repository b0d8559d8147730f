"""Finds out whether the cluster depends on a storage pool of libvirt."""

import contextlib
from collections.abc import Callable, Collection, Iterable
from xml.etree import ElementTree

from corolistener.core.model.vm import Vm
from corolistener.effects.vm.storages import POOL, Disk, find_shared_storage
from corolistener.errors import EffectError
from corolistener.ids import VmName

ATTACHING = ("netfs", "iscsi", "scsi")
"""The types of pools that only attach storage. A VM may need it without naming it: for a backing image, or below LVM."""


class PoolUse:
    """`declared`: the shared storages and the heartbeat disk. `text` returns a definition, or raises EffectError."""

    def __init__(self, declared: Collection[str], text: Callable[[VmName, str], bytes]) -> None:
        self._declared = declared
        self._text = text
        self._places: dict[str, set[str]] = {}

    def is_pool_used(self, xml: str, vms: Iterable[Vm]) -> bool:
        """Return whether the settings or one of these VMs may depend on this pool. Blocks."""
        pool = ElementTree.fromstring(xml)
        if pool.get("type") in ATTACHING:
            return True
        places = self._load_places_of_vms(vms).union(self._declared)
        if POOL + pool.findtext("name", "") in places:
            return True
        target = pool.findtext("target/path", "")
        if not target:
            return False
        kind = "block" if target.startswith("/dev") else "file"
        # A file must not be taken for a device: following its links could hang on a share.
        prefix = "/dev/" if kind == "block" else "/"
        return any(find_shared_storage(Disk("", kind, each), [target], {}) for each in places if each.startswith(prefix))

    def _load_places_of_vms(self, vms: Iterable[Vm]) -> set[str]:
        places = {}
        for vm in vms:
            with contextlib.suppress(EffectError):  # the next attempt may find the definition
                places[vm.definition] = self._places.get(vm.definition) or _pools_and_paths_in(
                    self._text(vm.name, vm.definition)
                )
        self._places = places
        return set[str]().union(*places.values())


def _pools_and_paths_in(definition: bytes) -> set[str]:
    """Return the pools and all paths of a definition, also those of media, kernels and firmware."""
    top = ElementTree.fromstring(definition)
    places = {POOL + each.attrib["pool"] for each in top.iterfind(".//source[@pool]")}
    for element in top.iter():
        places.update(each for each in (element.text or "", *element.attrib.values()) if each.startswith("/"))
    return places
