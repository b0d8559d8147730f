"""Defines and deletes libvirt's records of snapshots and checkpoints. The images are never touched. All functions block."""

from collections.abc import Iterable
from graphlib import TopologicalSorter
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.belongings.archive import Files
from corolistener.effects.vm.belongings.kinds import RECORD, Kind
from corolistener.effects.vm.connections import Domain


def _libvirt_flag(kind: Kind, name: str) -> int:
    return int(getattr(libvirt, f"VIR_DOMAIN_{kind.name.upper()}_{name}"))


def _sort_parents_first(records: Files) -> list[str]:
    parents = {name: [ElementTree.fromstring(text).findtext("parent/name", "") + RECORD] for name, text in records.items()}
    return [name for name in TopologicalSorter(parents).static_order() if name in records]


def _is_current(text: bytes) -> bool:
    return ElementTree.fromstring(text).findtext("active") == "1"


def define(domain: Domain, kind: Kind, wanted: Files, present: Files) -> None:
    """Define the `wanted` records. A snapshot that a user has made here meanwhile stays the current one."""
    overtaken = any(_is_current(text) for name, text in present.items() if name not in wanted)
    for name in _sort_parents_first(wanted):
        flags = _libvirt_flag(kind, "CREATE_REDEFINE")
        if _is_current(wanted[name]) and not overtaken:
            flags |= _libvirt_flag(kind, "CREATE_CURRENT")
        if present.get(name) != wanted[name]:
            getattr(domain, f"{kind.name}CreateXML")(wanted[name].decode(), flags)


def delete(domain: Domain, kind: Kind, present: Files, names: Iterable[str]) -> None:
    """Delete these of the `present` records. Children go first, because libvirt would give them another parent."""
    for name in reversed(_sort_parents_first({name: present[name] for name in names})):
        record = getattr(domain, f"{kind.name}LookupByName")(name.removesuffix(RECORD))
        record.delete(_libvirt_flag(kind, "DELETE_METADATA_ONLY"))
