"""Observe the QEMU processes of a cluster from outside. This program knows nothing about libvirt and corolistener.

It runs on the real machine (standard library only, `python -I vm_watch.py STORAGE`). Every 25 ms it looks at every node whose
/var/lib/shared is STORAGE. It prints each fact at once, as one JSON object a line:

    {"kind": "ready"}
    {"kind": "vm", "vm", "uuid", "node", "pid", "images", "state", "why", "earliest"}
    {"kind": "writers", "image", "pids", "nodes"}                 the holders of QEMU's own write lock, on every change
    {"kind": "count", "image", "starts", "count"}                 the counters that the guest has written to its disk
    {"kind": "late", "ms"}                                        the program did not look for that long

Each has `wall` (CLOCK_REALTIME) and `boottime` (CLOCK_BOOTTIME) in ns. States are `found` (its monitor has not answered yet),
`running` (its processors may execute), `paused` and `gone`. For running and paused the time is QEMU's own, taken before the
first instruction and after the last one. For gone it is the time when the end was noticed, and `earliest` is the last time at
which the process still existed. The program talks to a QEMU through its second monitor (-qmp unix:...), which has no other
user. It ends when its stdin does.
"""

import ctypes
import itertools
import json
import os
import select
import selectors
import socket
import struct
import sys
import time
from typing import Any

Fact = dict[str, Any]
Disks = dict[tuple[int, int], str]  # device and inode of an image to its name

SHARED = "/var/lib/shared"
EVERY_S, LATE_S = 0.025, 0.2
COUNT_TICKS = 7  # ticks between two looks at the disks: not a multiple of the guests' counting interval
FDS_TICKS = 20  # ticks between two looks at the files that a settled QEMU has open
WRITE_BYTE = 101  # QEMU locks byte 100 + n of an image for each permission n that it has; permission 1 is to write
COUNTS = struct.Struct("<8sII")
MAGIC = b"corolab\0"


def stamps(wall: int | None = None) -> Fact:
    """Return a moment (default: now) on both clocks, in ns."""
    now, boottime = time.time_ns(), time.clock_gettime_ns(time.CLOCK_BOOTTIME)
    return {"wall": wall or now, "boottime": boottime - (now - wall if wall else 0)}


def read(path: str) -> bytes:
    """Return the content of a file in /proc; empty if it is gone."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read()
    except OSError:
        return b""


def say(kind: str, stamp: Fact, **fields: Any) -> None:
    """Print a fact."""
    print(json.dumps({"kind": kind, **fields, **stamp}), flush=True)


def locks_to_write(pid: int, fd: str) -> bool:
    """Return whether this open file holds QEMU's write lock."""
    for line in read(f"/proc/{pid}/fdinfo/{fd}").splitlines():
        words = line.split()
        if words[:1] == [b"lock:"] and b"OFDLCK" in words:
            first, last = words[-2:]
            if int(first) <= WRITE_BYTE and (last == b"EOF" or int(last) >= WRITE_BYTE):
                return True
    return False


def open_pidfd(pid):
    """Like `os.pidfd_open`, which a Python that was built for an old glibc lacks."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(434, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


class Qemu:
    """One QEMU process of a node, from the moment it is found to its end."""

    def __init__(self, pid: int, node: str, argv: list[str], disks: Disks) -> None:
        words = dict(itertools.pairwise(argv))
        self.pid, self.node, self.disks = pid, node, disks
        self.vm = words["-name"].removeprefix("guest=").partition(",")[0]
        self.uuid = words.get("-uuid", "")
        self.monitor = words.get("-qmp", "").removeprefix("unix:").partition(",")[0]
        self.pidfd = open_pidfd(pid)
        self.socket: socket.socket | None = None
        self.heard = b""
        self.asked: Fact | None = None  # when query-status was sent
        self.state, self.found = "", stamps()
        self.opened: set[str] = set()
        self.images: dict[str, str] = {}  # name of an image to the descriptor that it has now

    def become(self, state: str, why: str, stamp: Fact, **more: Any) -> None:
        """Record and print a state if it is new."""
        if state != self.state:
            self.state = state
            if state != "gone":
                self.look_at_fds()
            who = {"vm": self.vm, "uuid": self.uuid, "node": self.node, "pid": self.pid, "images": sorted(self.opened)}
            say("vm", stamp, **who, state=state, why=why, **more)

    def connect(self) -> bool:
        """Try to connect to the monitor. Return whether it worked."""
        if not self.monitor:
            return False
        line = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            line.connect(f"/proc/{self.pid}/root{self.monitor}")
        except OSError:  # not there yet
            line.close()
            return False
        self.socket = line
        return True

    def send(self, command: str) -> None:
        """Send a command to the monitor."""
        if self.socket:
            try:
                self.socket.send(json.dumps({"execute": command}).encode() + b"\n")
            except OSError:  # the process has ended; that is noticed soon
                pass

    def ask(self) -> None:
        """Ask for its state, unless an answer is still awaited."""
        if self.asked is None and self.state in ("running", "paused"):
            self.asked = stamps()
            self.send("query-status")

    def hear(self) -> bool:
        """Process what the monitor sends. Return False if it has closed the connection."""
        try:
            said = self.socket.recv(65536) if self.socket else b""
        except BlockingIOError:
            return True
        except OSError:
            said = b""
        *lines, self.heard = (self.heard + said).split(b"\n")
        for line in lines:
            self.take(json.loads(line))
        return bool(said)

    def take(self, said: Fact) -> None:
        """Process one JSON object from the monitor."""
        if "QMP" in said:
            self.send("qmp_capabilities")
            self.asked = self.found if self.state == "found" else stamps()
            self.send("query-status")
        elif said.get("event") in ("RESUME", "STOP"):
            at = said["timestamp"]
            stamp = stamps(at["seconds"] * 10**9 + at["microseconds"] * 1000)
            self.become("running" if said["event"] == "RESUME" else "paused", said["event"], stamp)
        elif isinstance(answer := said.get("return"), dict) and "running" in answer:
            asked, self.asked = self.asked or stamps(), None
            if answer["running"]:  # it has run at least since the question was sent
                self.become("running", answer["status"], asked)
            else:
                self.become("paused", answer["status"], stamps())

    def look_at_fds(self) -> None:
        """Find the images that the process has open."""
        found: dict[str, str] = {}
        try:
            descriptors = os.listdir(f"/proc/{self.pid}/fd")
        except OSError:
            return
        for fd in descriptors:
            try:
                status = os.stat(f"/proc/{self.pid}/fd/{fd}")
            except OSError:
                continue
            name = self.disks.get((status.st_dev, status.st_ino))
            if name and (name not in found or locks_to_write(self.pid, fd)):
                found[name] = fd
        self.images = found
        self.opened |= found.keys()

    def writes(self) -> list[str]:
        """Return the images whose write lock the process holds."""
        return [name for name, fd in self.images.items() if locks_to_write(self.pid, fd)]


class Watch:
    """All QEMU processes of a cluster."""

    def __init__(self, storage: str) -> None:
        self.storage = storage
        status = os.stat(storage)
        self.key = (status.st_dev, status.st_ino)
        self.foreign: set[int] = set()
        self.ours: dict[int, str] = {}  # pid to node: processes that may still become a QEMU
        self.qemus: dict[int, Qemu] = {}
        self.selector = selectors.DefaultSelector()
        self.writers: dict[str, list[int]] = {}
        self.disks: Disks = {}
        self.open: dict[str, int] = {}  # name of an image to our own descriptor
        self.counts: dict[str, tuple[int, int]] = {}
        self.tick, self.looked = 0, stamps()

    def run(self) -> None:
        """Watch until stdin ends."""
        self.selector.register(sys.stdin, selectors.EVENT_READ)
        say("ready", stamps())
        due = time.monotonic()
        while True:
            before = stamps()
            ready = self.selector.select(max(0.0, due - time.monotonic()))
            if any(key.data is None for key, _ in ready):
                return
            self.hear([key.data for key, _ in ready])
            self.looked = before  # a process whose end was not reported was still alive then
            if time.monotonic() >= due:
                if (late := time.monotonic() - due) > LATE_S:
                    say("late", stamps(), ms=int(late * 1000))
                self.look()
                due = max(due + EVERY_S, time.monotonic() + EVERY_S / 2)

    def hear(self, ready: list[tuple[str, Qemu]]) -> None:
        """Read the monitors first, because a QEMU's last messages come before its end."""
        now = stamps()
        for what, qemu in ready:
            if what == "monitor" and qemu.socket and not qemu.hear():
                self.selector.unregister(qemu.socket)
                qemu.socket.close()
                qemu.socket = None
        for what, qemu in ready:
            if what == "end":
                self.forget(qemu, now)

    def forget(self, qemu: Qemu, now: Fact) -> None:
        """Record that a QEMU has ended."""
        if qemu.socket:
            while qemu.hear():
                if not select.select([qemu.socket], [], [], 0)[0]:
                    break
            self.selector.unregister(qemu.socket)
            qemu.socket.close()
        self.selector.unregister(qemu.pidfd)
        os.close(qemu.pidfd)
        qemu.become("gone", "ended", now, earliest=max(self.looked["boottime"], qemu.found["boottime"]))
        del self.qemus[qemu.pid]

    def look(self) -> None:
        """Look at everything once."""
        self.tick += 1
        self.look_for_processes()
        if self.tick % COUNT_TICKS == 1:
            self.look_at_disks()
        for qemu in self.qemus.values():
            if not qemu.socket and qemu.connect():
                self.selector.register(qemu.socket, selectors.EVENT_READ, ("monitor", qemu))
        self.look_at_locks()
        if self.qemus:
            list(self.qemus.values())[self.tick % len(self.qemus)].ask()

    def look_for_processes(self) -> None:
        """Find new processes, and processes of the nodes that have become a QEMU."""
        now = {int(name) for name in os.listdir("/proc") if name.isdigit()}
        self.foreign &= now
        for pid in self.ours.keys() - now:
            del self.ours[pid]
        for pid in now - self.foreign - self.ours.keys():
            if node := self.node_of(pid):
                self.ours[pid] = node
            else:
                self.foreign.add(pid)
        for pid, node in self.ours.items():
            if pid not in self.qemus and read(f"/proc/{pid}/comm").startswith(b"qemu-system"):
                argv = read(f"/proc/{pid}/cmdline").decode(errors="replace").split("\0")
                if "-name" in argv:  # else libvirtd only asks this QEMU for its capabilities
                    self.welcome(pid, node, argv)

    def welcome(self, pid: int, node: str, argv: list[str]) -> None:
        """Start to watch a new QEMU."""
        try:
            qemu = Qemu(pid, node, argv, self.disks)
        except ProcessLookupError:
            return
        self.look_at_disks()
        self.qemus[pid] = qemu
        self.selector.register(qemu.pidfd, selectors.EVENT_READ, ("end", qemu))
        qemu.become("found", "started", qemu.found)

    def node_of(self, pid: int) -> str:
        """Return the node that a process is on; empty if it is not on a node of this cluster."""
        try:
            status = os.stat(f"/proc/{pid}/root{SHARED}")
        except OSError:
            return ""
        ours = (status.st_dev, status.st_ino) == self.key
        return read(f"/proc/{pid}/root/etc/hostname").decode().strip() if ours else ""

    def look_at_disks(self) -> None:
        """Find the images, and read the counters that the guests have written to them."""
        names = {name for name in os.listdir(self.storage) if name.endswith(".img")}
        for name in self.open.keys() - names:
            os.close(self.open.pop(name))
        for name in names - self.open.keys():
            self.open[name] = os.open(f"{self.storage}/{name}", os.O_RDONLY)
            status = os.fstat(self.open[name])
            self.disks[status.st_dev, status.st_ino] = name
        for name, fd in sorted(self.open.items()):
            raw = os.pread(fd, COUNTS.size, 512)
            if len(raw) == COUNTS.size and raw.startswith(MAGIC):
                _, *counted = COUNTS.unpack(raw)
                if self.counts.get(name) != (found := (counted[0], counted[1])):
                    self.counts[name] = found
                    say("count", stamps(), image=name, starts=found[0], count=found[1])

    def look_at_locks(self) -> None:
        """Find which processes may write which image."""
        found: dict[str, list[int]] = {}
        for qemu in self.qemus.values():
            writes = qemu.writes()
            if not writes or (self.tick + qemu.pid) % FDS_TICKS == 0:
                qemu.look_at_fds()
                writes = qemu.writes()
            for name in writes:
                found.setdefault(name, []).append(qemu.pid)
        for name, pids in found.items():
            if len(pids) > 1:  # the first may have released the lock before the last took it: count only current holders
                found[name] = [pid for pid in pids if name in self.qemus[pid].writes()]
        for name in sorted(found.keys() | self.writers.keys()):
            pids = found.get(name, [])
            if pids != self.writers.get(name, []):
                self.writers[name] = pids
                say("writers", stamps(), image=name, pids=pids, nodes=[self.qemus[pid].node for pid in pids])


if __name__ == "__main__":
    try:
        Watch(sys.argv[1]).run()
    except (KeyboardInterrupt, BrokenPipeError):
        sys.exit(130)
