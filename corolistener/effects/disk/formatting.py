"""Makes a heartbeat disk, but only of a device or file that shows no sign of another use.

A heartbeat file has 1.3 MiB. A full share does not stop its beats, unless the server copies on write. A copy of the file is
recognised by its inode number, so not on FUSE, and not if the copy happens to get the same number.
"""

import asyncio
import contextlib
import mmap
import os
import secrets
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Self, TypeVar

from corolistener.core.model.config import Cluster
from corolistener.effects.disk import slots
from corolistener.effects.disk.layout import MAGIC, TABLES, TITLE, Layout, Table, decode_cell, parse_header
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import share_files, shares, storage_probe
from corolistener.host.programs import Programs, describe_exit
from corolistener.host.rawdevice import CELLS_MOST, EMPTY, RawDevice
from corolistener.host.rawworker import CELL
from corolistener.host.threads import start_thread

T = TypeVar("T")
LIMIT_S = 60.0
LOOK_S = 3.0
"""The shortest time for which a device is watched for heartbeats: three beats of the default length."""
HIDDEN = ".corolistener"
"""The directory of heartbeat files on a share. libvirt opens each file directly in a pool, and shows it as a volume."""


def new_heartbeat_path(directory: str) -> str:
    """Return a new name for a heartbeat file in this directory. Several clusters may use one share."""
    return os.path.join(directory, HIDDEN, f"heartbeat-{secrets.token_hex(4)}")


def call_with_timeout(path: str, function: Callable[[], T]) -> T:
    """Call a function that touches a share, which may hang. Raises EffectError, and what the function raises."""
    try:
        return start_thread(function).result(LIMIT_S)
    except TimeoutError:
        raise EffectError(path, f"no answer within {LIMIT_S:g} s") from None
    except OSError as error:
        raise EffectError(path, error.strerror or str(error)) from None


class Formatting:
    """One attempt to format a device. It holds the device exclusively, so this machine cannot mount it meanwhile.

    After `require_formattable`, `found` describes what the device holds; it is '' if the device is blank. `new` is True if the
    path names a file that does not exist yet.
    """

    def __init__(self, path: str, layout: Layout) -> None:
        self.path = path
        self.layout = layout
        self.found = ""
        self.new = self._file = False
        self._device = RawDevice(path, "exclusive", LIMIT_S)
        self._seen: list[bytes] = []
        self._signatures: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._device.close()

    def require_formattable(self, force: bool, look_s: float = LOOK_S) -> None:
        """Raise RequestRefused or EffectError unless the device may be formatted. `force` accepts signatures."""
        if not call_with_timeout(self.path, self._path_exists) and not storage_probe.is_device_path(self.path):
            self.new = self._file = True
            if why := call_with_timeout(self.path, lambda: self._why_not_creatable(force)):
                raise RequestRefused("bad-request", why)
            return
        image = asyncio.run(self._device.write_then_read())
        self._file = image.file
        if image.size < self.layout.size and not self._file:
            needed = f"{self.layout.slots} slots need {self.layout.size * CELL // 1024} KiB"
            raise RequestRefused("too-small", f"{self.path} has {image.size * CELL // 1024} KiB, but {needed}")
        self._examine_content(image.size, force, look_s)

    def _path_exists(self) -> bool:
        return os.path.lexists(self.path) or shares.is_accessible(self.path, os.F_OK)

    def _examine_content(self, size: int, force: bool, look_s: float) -> None:
        self._seen = self._read_first_cells(min(size, CELLS_MOST))
        blank = all(cell == EMPTY for cell in self._seen)
        if not self._file:  # wipefs opens a file without O_DIRECT, so this machine could get a delegation
            self._signatures = self._run_wipefs("--noheadings", "--output=TYPE")
        if not blank:
            time.sleep(look_s)
            self._require_unchanged_content()
        known = ", ".join([*self._describe_old_heartbeat_disk(), *(f"a signature of {kind}" for kind in self._signatures)])
        if self._file and not known and (size > CELLS_MOST or not blank):
            known = "other data, such as the disk of a VM"
        if known and not force:
            raise RequestRefused("in-use", f"{self.path} holds {known}: choose another device, or overwrite it with --force")
        self.found = known or ("" if blank else "data of an unknown kind")

    def write_layout(self, cluster: Cluster) -> None:
        """Erase the signatures, and write the layout. The header is last, so an interrupted attempt leaves no heartbeat disk.

        Raises RequestRefused or EffectError.
        """
        if not self.new:
            self._require_unchanged_content()
        if self._signatures:
            self._run_wipefs("--all", "--force")
        used = []
        if self._file:
            call_with_timeout(self.path, lambda: share_files.call_as_owner_if_denied(self.path, self._fill_with_zeros))
        else:
            used = [(index, EMPTY) for index in range(self.layout.size) if self._seen[index] != EMPTY]
        image = asyncio.run(self._device.write_then_read(used, [range(self.layout.size)]))
        empty = Table(0, cluster.name, inode=image.inode)
        table = slots.table_for_nodelist(empty, self.layout, cluster, "")
        writes = slots.plan_table_writes(image, self.layout, empty, table, cluster, time.time())
        asyncio.run(self._device.write_then_read([*writes, (MAGIC, self.layout.header)]))

    def delete_created_file(self) -> None:
        """Delete a file that this attempt has created, and its hidden directory if that is empty."""
        if not self.new:
            return
        self._device.close()
        path = Path(self.path)
        with contextlib.suppress(EffectError):
            call_with_timeout(
                self.path, lambda: share_files.call_as_owner_if_denied(self.path, lambda: path.unlink(missing_ok=True))
            )
            if path.parent.name == HIDDEN:
                call_with_timeout(self.path, lambda: share_files.call_as_owner_if_denied(self.path, path.parent.rmdir))

    def _why_not_creatable(self, force: bool) -> str:
        """Return why the file must not be created, or ''. Blocks."""
        parent = Path(os.path.realpath(self.path)).parent
        directory = parent.parent if parent.name == HIDDEN else parent
        if why := shares.why_unfit_for_heartbeat(self.path):
            return why
        if not directory.is_dir():
            return f"there is no directory {directory}"
        mount = storage_probe.mount_of(str(directory))
        if not (force or mount.remote or mount.point == str(directory)):
            return f"{directory} is a local directory: mount the share there, or give --force if other nodes reach it"
        if not shares.is_accessible(str(parent if os.path.exists(parent) else directory), os.W_OK):
            return f"root may not write to {directory}: if the export squashes root, give it to QEMU's user on the server"
        room = os.statvfs(directory)
        return f"{directory} is full" if room.f_blocks and room.f_bavail * room.f_frsize < self.layout.size * CELL else ""

    def _fill_with_zeros(self) -> None:
        """Write zeros to all cells of the file. A beat into a hole would fail when the share is full. Raises OSError."""
        flags = os.O_WRONLY | os.O_DIRECT | os.O_DSYNC
        if self.new:
            Path(self.path).parent.mkdir(mode=0o700, exist_ok=True)
            flags |= os.O_CREAT | os.O_EXCL
        zeros = memoryview(mmap.mmap(-1, self.layout.size * CELL))  # O_DIRECT needs aligned memory
        with open(os.open(self.path, flags, 0o600), "wb", buffering=0) as file:
            while zeros:
                zeros = zeros[os.write(file.fileno(), zeros) :]

    def _read_first_cells(self, cells: int) -> list[bytes]:
        image = asyncio.run(self._device.write_then_read(reads=[range(cells)]))
        return [image[index] for index in range(cells)]

    def _require_unchanged_content(self) -> None:
        if self._read_first_cells(len(self._seen)) != self._seen:
            mend = "if it is this cluster's, remove [disk] from the settings of all nodes and restart their daemons first"
            raise RequestRefused("in-use", f"{self.path} is in use: a heartbeat or other data on it is changing; {mend}")

    def _describe_old_heartbeat_disk(self) -> list[str]:
        if not (self._seen and self._seen[MAGIC].startswith(TITLE)):
            return []
        layout = parse_header(self._seen[MAGIC])
        copies = self._seen[layout.table.start : layout.table.stop] if layout is not None else []
        table = next(filter(None, (decode_cell(TABLES, each) for each in copies)), None)
        return [f"the heartbeat disk of cluster {table.name!r}" if table is not None else "a heartbeat disk"]

    def _run_wipefs(self, *options: str) -> list[str]:
        """Run wipefs, which knows all signatures of libblkid. Return the words that it prints. Raises EffectError."""
        argv = ["wipefs", *options, "--", self.path]
        with tempfile.TemporaryFile() as output:
            try:
                done = asyncio.run(asyncio.wait_for(Programs().run(argv, {}, b"", stdout=output.fileno()), LIMIT_S))
            except OSError as error:
                raise EffectError(self.path, f"wipefs of util-linux: {error.strerror or 'no answer'}") from None
            if done.code:
                raise EffectError(self.path, done.last_stderr_line() or f"wipefs: {describe_exit(done.code)}")
            output.seek(0)
            return sorted(set(output.read().decode(errors="replace").split()))
