"""The program that makes the calls to a block device or a file for rawdevice.py. It imports little, because it must start fast.

Arguments: the device, the kind of access, the descriptor of the shared memory, and the cell of the device at which that memory
begins. Standard input is a socket. A request is a list of steps, such as `w 3 1,r 0 8`: write or read, first cell, number
of cells. The step `n 0 0` opens the name anew if it leads elsewhere now. The answer is the size of the device in cells and
`Opened.inode`, or an error text. PROGRESS may precede it. The program ends when the socket is closed.

A file is never created or locked here, and is opened only with O_DIRECT. So this client holds nothing that others wait for.
"""

import contextlib
import errno
import mmap
import os
import stat
import sys
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from corolistener.host.share_files import T

CELL = 4096
ACCESS = {"read": os.O_RDONLY, "write": os.O_RDWR | os.O_DSYNC, "exclusive": os.O_RDWR | os.O_DSYNC | os.O_EXCL}
ACCESS["shared"] = ACCESS["write"]
PROGRESS = b"."
PROGRESS_S = 0.02
"""PROGRESS is sent when a call has returned, but at most once in this time. So the caller can limit each call."""
NO_FILE = -1
MISSING = "No such file or directory: check the path and the mount; `corolistener disk format DEVICE` replaces a deleted file"
BUSY = "it is in use: it or one of its partitions is mounted, is swap, or is held by device-mapper, RAID or a program"


def _call_as_owner_if_denied(path: str, call: "Callable[[], T]") -> "T":
    try:
        return call()
    except PermissionError:
        from corolistener.host.share_files import call_as_owner_if_denied

        return call_as_owner_if_denied(path, call)


def _stat_path(path: str) -> os.stat_result:
    return _call_as_owner_if_denied(path, lambda: os.stat(path))


def _is_block_device(path: str) -> bool:
    try:
        return stat.S_ISBLK(os.stat(path).st_mode)
    except (FileNotFoundError, PermissionError):
        return False


class Opened:
    """An open device or file. Raises OSError.

    `inode` is NO_FILE for a device, and 0 if the number may differ between machines.
    """

    def __init__(self, path: str, access: str) -> None:
        numbered = False
        if access != "shared" and not _is_block_device(path):
            from corolistener.host import shares

            if why := shares.why_unfit_for_heartbeat(path):
                raise OSError(why)
            numbered = shares.has_shared_inode_numbers(path)
        mode = _stat_path(path).st_mode  # before the open, which would start a watchdog or wait for a FIFO
        if not (stat.S_ISBLK(mode) or stat.S_ISREG(mode)):
            raise OSError("it is not a block device or a regular file")
        descriptor = _call_as_owner_if_denied(path, lambda: os.open(path, ACCESS[access] | os.O_DIRECT))
        self.file = open(descriptor, "rb", buffering=0)  # noqa: SIM115
        if access == "exclusive":  # other tools read through the page cache, which knows nothing of other machines' writes
            os.posix_fadvise(self.file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        self.look = os.fstat(self.file.fileno())
        self.cells = self.file.seek(0, os.SEEK_END) // CELL
        self.inode = NO_FILE
        if stat.S_ISREG(self.look.st_mode):
            self.inode = self.look.st_ino if numbered else 0

    def has_cells(self, cells: int) -> bool:
        """Return whether it has this number of cells. It may have grown since it was opened."""
        return cells <= self.cells or cells <= self.file.seek(0, os.SEEK_END) // CELL


class Worker:
    """Carries out requests. `start` is the cell of the device at which `memory` begins."""

    def __init__(self, path: str, access: str, memory: memoryview, start: int) -> None:
        self._path = path
        self._access = access
        self._memory = memory
        self._start = start
        self._spare = mmap.mmap(-1, CELL)
        self._told_at = 0.0
        self._opened: Opened | None = None

    def handle_request(self, request: bytes) -> str:
        """Carry out the steps of a request, and return the answer."""
        self._told_at = time.monotonic()
        try:
            opened = self._ensure_open(anew=request.startswith(b"n"))
            for kind, first, count in map(bytes.split, request.split(b",")):
                if int(count):
                    self._read_or_write_cells(opened, kind == b"w", int(first), int(count))
        except OSError as error:
            self._close_device()  # the path may lead to another device when the storage is back
            return {errno.EBUSY: BUSY, errno.ENOENT: MISSING}.get(error.errno or 0) or error.strerror or str(error)
        return f"{opened.cells - self._start} {opened.inode}"

    def _ensure_open(self, anew: bool) -> Opened:
        if self._opened is not None and anew:
            look = _stat_path(self._path)
            if not (look.st_nlink and os.path.samestat(look, self._opened.look) and look.st_size >= self._opened.look.st_size):
                self._close_device()
            self._send_progress_if_due()
        if self._opened is None:
            self._opened = Opened(self._path, self._access)
            self._send_progress_if_due()
        return self._opened

    def _close_device(self) -> None:
        opened, self._opened = self._opened, None
        if opened is not None:
            with contextlib.suppress(OSError):  # NFS repeats the error of a write here
                opened.file.close()

    def _read_or_write_cells(self, opened: Opened, writes: bool, first: int, count: int) -> None:
        device = opened.file.fileno()
        cells = self._memory[first * CELL : (first + count) * CELL]
        offset = (self._start + first) * CELL
        if writes and opened.has_cells(self._start + first + count):  # a write behind its end would extend a file
            os.pwritev(device, [cells], offset)
            self._send_progress_if_due()
            if os.preadv(device, [self._spare], offset) != CELL or self._spare[:] != cells.tobytes():
                raise OSError(f"cell {first} does not read back as it was written")
        elif writes or os.preadv(device, [cells], offset) != len(cells):
            raise OSError(f"it is smaller than {(offset + len(cells)) // 1024} KiB")
        self._send_progress_if_due()

    def _send_progress_if_due(self) -> None:
        if time.monotonic() >= self._told_at + PROGRESS_S:
            self._told_at = time.monotonic()
            os.write(0, PROGRESS)


def main(path: str, access: str, shared: str, start: str = "0") -> None:
    """Answer requests until there are no more."""
    worker = Worker(path, access, memoryview(mmap.mmap(int(shared), 0)), int(start))
    while request := os.read(0, 1 << 16):
        os.write(0, worker.handle_request(request).encode())


if __name__ == "__main__":
    sys.path.append(__file__.rsplit("/", 3)[0])  # the interpreter runs without site-packages
    main(*sys.argv[1:])
