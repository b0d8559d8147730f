"""The kinds of a VM's belongings, and where libvirt keeps each. A further kind is one more entry in KINDS."""

import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from xml.etree.ElementTree import Element

from corolistener.core.model import needs
from corolistener.core.model.ties import TieKind

LIBVIRT = "/var/lib/libvirt"
RECORD = ".xml"
"""libvirt appends this to the name of a snapshot or checkpoint, which its user chooses freely."""


@dataclass(frozen=True, slots=True)
class Place:
    """A directory. With `file`, only that file in it belongs to the VM. With `suffix`, all files that end so."""

    directory: str
    file: str = ""
    suffix: str = ""

    @property
    def path(self) -> str:
        return os.path.join(self.directory, self.file) if self.file else self.directory

    def includes_file(self, name: str) -> bool:
        """Return whether a file of this name counts. Locks and the temporary files of swtpm and libvirt do not."""
        if self.file:
            return name == self.file
        if self.suffix:
            return name.endswith(self.suffix)
        return not name.startswith((".lock", "TMP2-", "TMP-")) and not name.endswith(".new")


@dataclass(frozen=True, slots=True)
class Kind:
    """One kind of belongings.

    - `name`: its directory in a copy. For records, libvirt's calls begin with this word.
    - `place`: where the VM with this XML has it, or None.
    - `need`: set for files that must be in place before a start (core/model/ties). A live migration carries these.
      Without it, the files are records: libvirt must be told about them, and does not migrate them.
    - `intact`: whether a file with this name and content is whole.
    """

    name: str
    place: Callable[[Element], Place | None]
    need: TieKind | None = None
    intact: Callable[[str, bytes], bool] = lambda name, data: bool(data)


def _uefi_variables_place(top: Element) -> Place | None:
    path = top.findtext("os/nvram", "").strip()
    source = top.find("os/nvram/source")
    if source is not None:
        path = source.get("file") or source.get("dev", "")
    elif (store := top.find("os/varstore")) is not None:
        path = store.get("path") or f"{LIBVIRT}/qemu/varstore/{top.findtext('name')}.json"
    elif not path and top.find("os[@firmware='efi']") is not None and _has_writable_variables(top.find("os/loader")):
        path = f"{LIBVIRT}/qemu/nvram/{top.findtext('name')}_VARS.fd"  # before 9.2, libvirt shows it only while the VM runs
    return Place(*os.path.split(path)) if path else None


def _has_writable_variables(loader: Element | None) -> bool:
    return loader is None or (loader.get("stateless") != "yes" and loader.get("type") != "rom")


def _is_firmware_volume_intact(name: str, data: bytes) -> bool:
    """A firmware volume has its length before its signature (UEFI PI, EFI_FIRMWARE_VOLUME_HEADER)."""
    if data[40:44] == b"_FVH":
        return int.from_bytes(data[32:40], "little") <= len(data)
    return bool(data)


def _tpm_state_place(top: Element) -> Place | None:
    backend = top.find("devices/tpm/backend[@type='emulator']")
    if backend is None:
        return None
    if (source := backend.find("source")) is not None:
        path = source.get("path", "")
        return Place(path) if source.get("type") == "dir" else Place(*os.path.split(path))
    version = "tpm1.2" if backend.get("version") == "1.2" else "tpm2"
    return Place(f"{LIBVIRT}/swtpm/{top.findtext('uuid')}/{version}")


def _is_tpm_state_intact(name: str, data: bytes) -> bool:
    """swtpm begins a state file with a header of ten bytes, which ends with the file's length."""
    if name.endswith(".permall"):
        return 0 < int.from_bytes(data[6:10], "big") <= len(data)
    return bool(data)


def _make_record_kind(name: str) -> Kind:
    return Kind(name, lambda top: Place(f"{LIBVIRT}/qemu/{name}/{top.findtext('name')}", suffix=RECORD))


KINDS = (
    Kind("nvram", _uefi_variables_place, needs.VARIABLES, _is_firmware_volume_intact),
    Kind("tpm", _tpm_state_place, needs.TPM_STATE, _is_tpm_state_intact),
    _make_record_kind("snapshot"),
    _make_record_kind("checkpoint"),
)


def belonging_places(top: Element) -> Iterator[tuple[Kind, Place]]:
    """Yield where the VM with this XML has each kind."""
    for kind in KINDS:
        if (place := kind.place(top)) is not None:
            yield kind, place
