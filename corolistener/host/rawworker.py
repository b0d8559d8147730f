"""The program that makes the calls to a block device for rawdevice.py. It imports little, and nothing of this package.

Arguments: the device, the kind of access, the descriptor of the shared memory, and the cell of the device at which that memory
begins. Standard input is a socket. A request is a list of steps, such as `w 3 1,r 0 8`: write or read, first cell, number
of cells. The answer is the size of the device in cells, or an error text. The program ends when the socket is closed.
"""

import errno
import mmap
import os
import stat
import sys

CELL = 4096
ACCESS = {"read": os.O_RDONLY, "write": os.O_RDWR | os.O_DSYNC, "exclusive": os.O_RDWR | os.O_DSYNC | os.O_EXCL}
ACCESS["shared"] = ACCESS["write"]
BUSY = "it is in use: it or one of its partitions is mounted, is swap, or is held by device-mapper, RAID or a program"


def opened(path: str, access: str) -> int:
    """Return a descriptor of the device. Raises OSError."""
    mode = os.stat(path).st_mode  # before the open, which would start a watchdog or wait for a FIFO
    if not (stat.S_ISBLK(mode) or (access == "shared" and stat.S_ISREG(mode))):
        raise OSError("it is not a block device")
    device = os.open(path, ACCESS[access] | os.O_DIRECT)
    if access == "exclusive":  # other tools read through the page cache, which knows nothing of other machines' writes
        os.posix_fadvise(device, 0, 0, os.POSIX_FADV_DONTNEED)
    return device


def perform(device: int, request: bytes, memory: memoryview, spare: mmap.mmap, start: int = 0) -> int:
    """Carry out the steps of a request, and return the size of the device in cells. Raises OSError."""
    for step in request.split(b","):
        kind, first, count = step.split()
        offset = int(first) * CELL
        cells = memory[offset : offset + int(count) * CELL]
        offset += start * CELL
        if kind == b"w":
            os.pwritev(device, [cells], offset)
            if os.preadv(device, [spare], offset) != CELL or spare[:] != cells.tobytes():
                raise OSError(f"cell {int(first)} does not read back as it was written")
        elif os.preadv(device, [cells], offset) != len(cells):
            raise OSError(f"it is smaller than {(offset + len(cells)) // 1024} KiB")
    return os.lseek(device, 0, os.SEEK_END) // CELL - start


def main(path: str, access: str, shared: str, start: str = "0") -> None:
    """Answer requests until there are no more."""
    memory, spare, device = memoryview(mmap.mmap(int(shared), 0)), mmap.mmap(-1, CELL), -1
    while request := os.read(0, 1 << 16):
        try:
            device = device if device >= 0 else opened(path, access)
            answer = str(perform(device, request, memory, spare, int(start)))
        except OSError as error:
            answer = BUSY if error.errno == errno.EBUSY else error.strerror or str(error)
            if device >= 0:  # the path may lead to another device when the storage is back
                os.close(device)
                device = -1
        os.write(0, answer.encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
