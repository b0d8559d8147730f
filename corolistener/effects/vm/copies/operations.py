"""The operations on one VM's belongings. All methods block, and raise EffectError, OSError or libvirt's errors."""

import contextlib
import os
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from graphlib import TopologicalSorter
from pathlib import Path
from xml.etree import ElementTree

import libvirt

from corolistener.core.protocol.actions import RestoreFiles, RestoreRecords, SaveCopy
from corolistener.effects.vm.belongings import archive, local_files
from corolistener.effects.vm.belongings.archive import Contents, Files
from corolistener.effects.vm.belongings.kinds import RECORD, Kind, Place
from corolistener.effects.vm.connections import Domain
from corolistener.effects.vm.copies.store import CopyStore
from corolistener.errors import EffectError


@dataclass(frozen=True, slots=True)
class VmFiles:
    """The local belongings of the VM `uuid`. `aside` learns where files were stored that no copy had."""

    store: CopyStore
    uuid: str
    places: dict[Kind, Place]
    aside: Callable[[Path], None]

    def save_copy(self, action: SaveCopy, active: bool) -> str:
        """Store a copy, and return its checksum."""
        self.store.drop_receipt(self.uuid)
        contents: Contents = {}
        for kind, place in self.places.items():
            found = local_files.read_intact_files(kind, place)
            if kind.need:
                found = found or self._files_in_copy(action.base, kind)
                local_files.sync_to_disk(place)
            elif action.handed_over:
                found |= self._files_in_copy(action.base, kind)
            if kind.need and active and not found:
                raise EffectError("copy", f"{place.path} is missing or incomplete")
            contents[kind.name] = found
        return self.store.store_own_copy(self.uuid, archive.pack(contents))

    def restore_files(self, action: RestoreFiles) -> None:
        """Put the files in place that a start needs."""
        present = {kind: local_files.read_intact_files(kind, place) for kind, place in self.places.items() if kind.need}
        replaces = action.must_replace_files(self.store.read_receipt_generation(self.uuid, action.series))
        wanted = {kind: self._files_in_copy(action.sha256, kind) for kind in present if replaces or not present[kind]}
        differing = [kind for kind in wanted if wanted[kind] and wanted[kind] != present[kind]]
        self._back_up_uncopied_files({kind: present[kind] for kind in differing})
        for kind in differing:
            local_files.write_files(self.places[kind], wanted[kind])
            local_files.remove_all_except(self.places[kind], keep=wanted[kind])
        if action.outdated and present:
            with contextlib.suppress(OSError):  # a full state disk must not keep the VM down
                self.store.write_receipt(self.uuid, action.generation, action.series)

    def store_receipt(self, generation: int, series: str = "") -> None:
        """Store that the files here are the newest, once they would survive a power loss."""
        for place in self.places.values():
            local_files.sync_to_disk(place)
        self.store.write_receipt(self.uuid, generation, series)

    def restore_records(self, action: RestoreRecords, domain: Domain) -> None:
        """Define the copy's records. A record that this node has copied, and that the copy lacks, was deleted elsewhere."""
        for kind, present in self._read_local_records().items():
            wanted = self._files_in_copy(action.sha256, kind)
            if action.outdated:
                delete(domain, kind, present, present.keys() & self._files_in_own_copy(kind).keys())
            define(domain, kind, wanted, local_files.read_intact_files(kind, self.places[kind]))

    def hand_over_records(self, sha256: str, domain: Domain) -> None:
        """Delete the records before a live migration, provided that the copy has them all."""
        found = self._read_local_records()
        for kind, present in found.items():
            if present.keys() - self._files_in_copy(sha256, kind).keys():
                raise EffectError("MigrateVm", f"a new {kind.name} is not copied to the other nodes yet; try again")
        for kind, present in found.items():
            delete(domain, kind, present, present)

    def remove_belongings(self, domain: Domain | None) -> None:
        """Remove the belongings of a VM that has left."""
        self.store.drop_receipt(self.uuid)
        self._back_up_uncopied_files({kind: local_files.read_intact_files(kind, place) for kind, place in self.places.items()})
        if domain is not None:
            for kind, present in self._read_local_records().items():
                delete(domain, kind, present, present)
        for place in self.places.values():
            local_files.discard_if_default_place(place)

    def remove_copied_files(self, in_use: Callable[[], Container[str]]) -> None:
        """Remove the files that a stored copy has. `in_use` returns the real paths that the VMs of this node name."""
        for kind, place in self.places.items():
            if not kind.need or not local_files.change_stamps(place):
                continue
            present = local_files.read_intact_files(kind, place)
            copied = any(archive.unpack(copy).get(kind.name) == present for copy in self.store.read_all_copies(self.uuid))
            if present and copied and os.path.realpath(place.path) not in in_use():
                local_files.discard_if_default_place(place)

    def _read_local_records(self) -> dict[Kind, Files]:
        return {kind: local_files.read_intact_files(kind, place) for kind, place in self.places.items() if not kind.need}

    def _files_in_copy(self, sha256: str, kind: Kind) -> Files:
        """Return the files of this kind in a copy."""
        try:
            contents = archive.unpack(self.store.read_copy(self.uuid, sha256)) if sha256 else {}
        except FileNotFoundError:
            mend = "bring back a node that has it; `corolistener vm start NAME --blank-state` gives it up"
            raise EffectError("copy", f"the copy of its state cannot be fetched: {mend}") from None
        return {name: data for name, data in contents.get(kind.name, {}).items() if self.places[kind].includes_file(name)}

    def _files_in_own_copy(self, kind: Kind) -> Files:
        copy = self.store.read_own_copy(self.uuid)
        return archive.unpack(copy).get(kind.name, {}) if copy else {}

    def _back_up_uncopied_files(self, found: dict[Kind, Files]) -> None:
        unknown = {kind.name: files for kind, files in found.items() if files and files != self._files_in_own_copy(kind)}
        if unknown:
            self.aside(self.store.store_as_backup(self.uuid, archive.pack(unknown)))


# -- Defines and deletes libvirt's records of snapshots and checkpoints. The images are never touched. All functions block.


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
