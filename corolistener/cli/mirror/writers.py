"""Finds a VM that writes to the image of `mirror create --from`, where QEMU's lock does not show it.

libvirt gives QEMU a /dev of its own, and neither a block device nor every share carries locks to another host.

A VM on another host is found if the image is a mirror, or is in `shared_storage`. If that host's libvirt cannot be asked, only
its managed VMs are found.
"""

import contextlib
import glob
import os
import stat
import time
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property, partial
from pathlib import Path

from corolistener.answers.status import Status
from corolistener.answers.vms import Vm
from corolistener.cli.common import session
from corolistener.cli.mirror.images import Unusable
from corolistener.core.model.mirrors import DIRECTORY
from corolistener.effects.ledger.definitions import Definitions
from corolistener.effects.mirror import names
from corolistener.effects.vm.settings import has_libvirt, hypervisor_kind_of, migration_target
from corolistener.effects.vm.storages import POOL, Disk, find_shared_storage
from corolistener.errors import EffectError
from corolistener.host.threads import start_thread
from corolistener.ids import VmName
from corolistener.settings.schema import Settings
from corolistener.text import vm_text

WAIT_S = 20.0
Identity = tuple[int | str, ...]
Files = dict[Identity, str]
"""The path of each file of the image, under all of its identities."""


def refuse_if_written(config: str | None, paths: Collection[str]) -> list[str]:
    """Raise Unusable if a VM writes to one of these files. Return a warning for each search that has failed."""
    settings = session.load_settings(config)
    with session.open_reader(config) as daemon:
        status = daemon.status()
        vms = session.fetch_vms(daemon)
    search = _Search(settings, status, _paths_by_identity(paths, status, settings.vms.mirror_group))
    hosts = [each["id"] for each in vms["nodes"] if each["memory_mib"]] if search.has_libvirt else []
    asked = {node: start_thread(partial(search.check_instances_on, node)) for node in hosts}
    end = time.monotonic() + WAIT_S
    answered = set()
    warnings = []
    for node, answer in asked.items():
        try:
            answer.result(max(0.0, end - time.monotonic()))
            answered.add(node)
        except (TimeoutError, EffectError, ValueError):
            warnings.append(f"libvirt on {search.node_name(node)} does not answer: make sure that no VM there uses the image")
    unasked = [vm for vm in vms["vms"] if vm["node"] not in answered and _may_run(vm)]
    for look in (partial(search.check_managed_vms, unasked), partial(refuse_if_open_for_writing, search.files)):
        try:
            start_thread(look).result(WAIT_S)
        except TimeoutError:
            warnings.append("a storage or libvirt hangs: make sure that no VM uses the image")
    return warnings


def _may_run(vm: Vm) -> bool:
    return vm["on"] if vm["state"] == "lost" else vm["state"] != "none"


def file_identity(path: str) -> Identity:
    """Return a value that all names of a file or device share."""
    try:
        found = os.stat(path)
    except OSError:
        return ("missing", os.path.realpath(path))
    if stat.S_ISBLK(found.st_mode):
        return ("device", found.st_rdev)
    return ("file", found.st_dev, found.st_ino)


def _paths_by_identity(paths: Iterable[str], status: Status, group: str | None) -> Files:
    """Return these paths by their identities, also under those of a mirror's other devices. A write to a mirror changes this
    host's volume too, unless that copy is cut off."""
    files = {file_identity(path): path for path in paths}
    for mirror in status.get("mirrors", ()):
        parts = {file_identity(mirror["path"]), file_identity(names.device(mirror["slot"]))}
        own = (each for each in mirror["copies"] if each["node"] == status["node"]["id"])
        if group and any(each["connected"] or each["primary"] for each in own):
            parts.add(file_identity(names.volume_path(group, mirror["name"])))
        for part in parts & files.keys():
            files |= dict.fromkeys(parts, files[part])
    return files


class _Search:
    """The methods block, and raise Unusable for the first writer."""

    def __init__(self, settings: Settings, status: Status, files: Files) -> None:
        self.files = files
        self.has_libvirt = settings.vms.uri is not None and has_libvirt()
        self._settings = settings
        self._status = status
        self._me = status["node"]["id"]
        self._uri = str(settings.vms.uri)

    def node_name(self, node: int) -> str:
        return vm_text.node_name(vm_text.node_names(self._status["nodes"]), node)

    def check_instances_on(self, node: int) -> None:
        """Look at the instances of a host, managed or not. Raises EffectError, ValueError."""
        from corolistener.effects.vm import disk_users

        uri = self._uri
        if node != self._me:
            vms = self._settings.vms
            address = next((each["ip"] for each in self._status["nodes"] if each["id"] == node), "")
            uri = migration_target(vms.migrate_uri, hypervisor_kind_of(uri), address, vms.migrate_tls).uri
        for vm, disk in disk_users.writable_paths_of_instances(uri):
            self._refuse_if_image(vm, node, disk)

    def check_managed_vms(self, vms: Iterable[Vm]) -> None:
        """Look at the mirrors and the stored definitions of managed VMs."""
        for vm in vms:
            mirrors = [each["path"] for each in self._status.get("mirrors", ()) if vm["name"] in each["vms"]]
            for disk in (*mirrors, *self._stored_disks(vm)):
                self._refuse_if_image(vm["name"], vm["node"], disk)

    def _stored_disks(self, vm: Vm) -> Iterator[str]:
        if self.has_libvirt:
            from corolistener.effects.vm import disk_users

            stored = Definitions(Path(self._settings.paths.state, "definitions"))
            with contextlib.suppress(EffectError):
                yield from disk_users.writable_paths_of_definition(
                    stored.read_definition(VmName(vm["name"]), vm["definition"]), self._pools
                )

    @cached_property
    def _pools(self) -> dict[str, str]:
        if self.has_libvirt:
            from corolistener.effects.vm import disk_users

            with contextlib.suppress(EffectError):
                return disk_users.read_pool_paths(self._uri)
        return {}

    def _refuse_if_image(self, vm: str, node: int, disk: str) -> None:
        path = self.files.get(file_identity(disk))
        if path is not None and (node == self._me or self._is_on_shared_storage(disk)):
            raise Unusable(path, f"the VM {vm} on {self.node_name(node)} writes to it; stop that VM first")

    def _is_on_shared_storage(self, disk: str) -> bool:
        """Elsewhere, the same path is another file on each host."""
        kind = "block" if disk.startswith("/dev/") else "file"
        pools = {POOL + name: place for name, place in self._pools.items()}
        return find_shared_storage(Disk("", kind, disk), (DIRECTORY, *self._settings.vms.shared_storage), pools) is not None


def refuse_if_open_for_writing(files: Files) -> None:
    """Raise Unusable if a process of this host has one of the block devices open for writing."""
    devices = {key: path for key, path in files.items() if key[0] == "device"}
    if not devices:
        return
    for link in glob.iglob("/proc/[0-9]*/fd/*"):
        with contextlib.suppress(OSError):  # the process has ended
            if os.lstat(link).st_mode & stat.S_IWUSR and (path := devices.get(file_identity(link))):
                process = Path(link).parents[1]
                program = (process / "comm").read_text(errors="replace").strip()
                raise Unusable(path, f"process {process.name} ({program}) writes to it; stop that first")
