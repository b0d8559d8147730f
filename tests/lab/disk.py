"""A shared disk: one file, and for each node a loop device over it, with a FUSE layer in between that can fail.

A cluster has one if its settings have a table `disk`. It is formatted, and every node finds it at DEVICE:

    with vms(disk=disk.QUICK) as made:
        made.cluster.disk.set(Manner.FAILS, made.node(3))

Each loop device has a page cache of its own, as each real machine has. The kernel removes the devices and the mount when this
process ends, even if it is killed.
"""

import os
import subprocess
from enum import StrEnum
from pathlib import Path
from typing import Protocol

from lab.machine import CHECKOUT, LIMIT_S, LabError

DEVICE = "/etc/corolistener/disk"
USUAL = {"device": DEVICE}
QUICK = {**USUAL, "beat_ms": 250, "stale_ms": 3000}
"""The table [disk], with the default durations and with short ones."""
CELL, SIZE = 4096, 8 << 20
PYTHON, SERVER = "/usr/bin/python3", Path(__file__).with_name("disk_server.py")


class Manner(StrEnum):
    """What a node's path to the disk does. A call that hangs goes on in the next manner."""

    WORKS = "works"
    FAILS = "fails"
    """Reads and writes fail with EIO."""
    HANGS = "hangs"
    """Reads and writes hang, and SIGKILL does not end their process."""
    SLOW = "slow"
    """Each read takes 0.6 s."""
    WRITES_HANG = "writes-hang"
    """The next write hangs, and the calls behind it."""
    LATE = "late"
    """Writes fail with EIO, but `land` carries them out."""
    TEARS = "tears"
    """Writes succeed, but damage their cell."""


class Named(Protocol):
    name: str


def cannot() -> str:
    """Return in one line why this machine cannot make a shared disk; empty if it can."""
    if os.geteuid() != 0 or not all(map(os.path.exists, ("/dev/fuse", "/dev/loop-control"))):
        return "needs root, FUSE and loop devices"
    if subprocess.run([CHECKOUT / "scripts/privileged"], capture_output=True, timeout=LIMIT_S).returncode:
        return "root may not mount here"
    found = subprocess.run([PYTHON, "-c", "import fusepy"], capture_output=True, timeout=LIMIT_S).returncode == 0
    return "" if found else "not installed: python3-fusepy"


class SharedDisk:
    """An empty disk in `directory`. Without `faults` there is no FUSE layer, which would distort measurements."""

    def __init__(self, directory: Path, faults: bool = True, size: int = SIZE) -> None:
        self.file, self._mount = directory / "disk", directory / "disk.paths"
        self.file.write_bytes(bytes(size))
        self._devices: dict[str, tuple[str, int]] = {}
        self._manners: dict[str, Manner] = {}
        self._server: subprocess.Popen[str] | None = None
        if faults:
            self._mount.mkdir()
            argv = ["unshare", "--mount", PYTHON, "-I", str(SERVER), str(self.file), str(self._mount)]
            self._server = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            if not self._server.stdout.readline():
                self.close()
                raise LabError(f"no shared disk: {cannot() or 'the FUSE server has ended'}")

    def device(self, node: Named) -> str:
        """Return the node's loop device. The first call makes it."""
        if node.name not in self._devices:
            inside = ["nsenter", "-t", str(self._server.pid), "-m"] if self._server else []
            below = str(self._mount / node.name if self._server else self.file)
            path = _run(*inside, "losetup", "--find", "--show", "--sector-size", str(CELL), below)
            self._devices[node.name] = path, os.open(path, os.O_RDONLY)
            _run("losetup", "--detach", path)  # the device is open, so this takes effect at its last close
        return self._devices[node.name][0]

    def set(self, manner: Manner, *nodes: Named) -> None:
        """Change what the paths of these nodes do."""
        for node in nodes:
            self._manners[node.name] = manner
            self._order(node, manner)

    def hanging(self, node: Named) -> int:
        """Return how many calls of the node hang in the FUSE layer."""
        return self._order(node, "count")[0]

    def late(self, node: Named) -> int:
        """Return how many failed writes of the node wait for `land`."""
        return self._order(node, "count")[1]

    def land(self, node: Named) -> None:
        """Carry out the node's late writes, over whatever was written since."""
        self._order(node, "land")

    def power_off(self, node: Named) -> None:
        """End the calls that would keep the node's processes alive. A write that hung becomes a late write."""
        if self._manners.get(node.name) in (Manner.HANGS, Manner.WRITES_HANG):
            self.set(Manner.LATE, node)

    @staticmethod
    def held(path: str) -> bool:
        """Return whether a process or a mount has this device for itself."""
        try:
            os.close(os.open(path, os.O_RDONLY | os.O_EXCL))
        except OSError:
            return True
        return False

    def cell(self, index: int) -> bytes:
        """Return a cell as it is on the disk."""
        with self.file.open("rb") as file:
            return os.pread(file.fileno(), CELL, index * CELL)

    def put(self, index: int, content: bytes) -> None:
        """Overwrite the disk from this cell on."""
        with self.file.open("r+b") as file:
            os.pwrite(file.fileno(), content, index * CELL)

    def close(self) -> None:
        """End all calls that hang, and give the devices back."""
        if self._server is not None:
            self._server.kill()
            self._server.communicate()
            self._server = None
        while self._devices:
            os.close(self._devices.popitem()[1][1])

    def __enter__(self) -> "SharedDisk":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _order(self, node: Named, order: str) -> list[int]:
        if self._server is None:
            raise LabError("this disk has no FUSE layer")
        print(node.name, order, file=self._server.stdin, flush=True)
        return [int(word) for word in self._server.stdout.readline().split()]


def _run(*argv: str) -> str:
    done = subprocess.run(argv, capture_output=True, text=True, timeout=LIMIT_S)
    if done.returncode:
        raise LabError(done.stderr.strip())
    return done.stdout.strip()
