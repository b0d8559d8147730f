"""Fixtures for network tests. A station is a network namespace that is removed after the test, even if the test crashes."""

import asyncio
import ctypes
import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import Any, TypeVar

import pytest
from support import privileged

from corolistener.core.model.config import CloudAddress
from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import AnnounceAddress, DropAddress, HoldAddress, Until
from corolistener.core.protocol.events import Event
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.addresses.cloud import Addresses
from corolistener.effects.addresses.frames import announcement_frame
from corolistener.ids import Instant, NodeId, Ticket

T = TypeVar("T")
CLONE_NEWNET, CLONE_NEWNS, MS_REC_PRIVATE = 0x40000000, 0x20000, 0x44000
LIMIT_S = 30.0
NODE_MAC, PEER_MAC = "02:00:00:00:00:01", "02:00:00:00:00:02"
GHOST = "02:00:00:00:00:99"
libc = ctypes.CDLL(None, use_errno=True)

FOUR = CloudAddress("10.9.0.5", 32, "vmbr0")
SIX = CloudAddress("fd09::5", 128, "vmbr0")
BOTH = pytest.mark.parametrize("cloud", [FOUR, SIX], ids=["IPv4", "IPv6"])
ETHERTYPE = {FOUR: 0x0806, SIX: 0x86DD}
NODAD = {FOUR: "", SIX: "nodad"}  # otherwise duplicate address detection would find the other station
UNTIL = Until(RingId(7, NodeId(1)), Instant(1 << 40))


root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: mounts, other users' files")


def in_thread(work: Callable[[], T]) -> T:
    """Run a function in its own thread. The thread may enter namespaces, and leaves them when it ends."""
    results: list[T] = []
    failures: list[BaseException] = []

    def inside() -> None:
        try:
            results.append(work())
        except BaseException as failure:  # noqa: BLE001 - re-raised in the test's thread
            failures.append(failure)

    thread = threading.Thread(target=inside)
    thread.start()
    thread.join()
    if failures:
        raise failures[0]
    return results[0]


def in_mounts_of_its_own(work: Callable[[], T], *empty: str) -> T:
    """Run a function in a temporary mount namespace, in which the directories listed in `empty` appear empty."""
    privileged.require()

    def inside() -> T:
        assert libc.unshare(CLONE_NEWNS) == 0, os.strerror(ctypes.get_errno())
        assert libc.mount(None, b"/", None, MS_REC_PRIVATE, None) == 0
        for path in empty:
            assert libc.mount(b"none", path.encode(), b"tmpfs", 0, b"") == 0
        return work()

    return in_thread(inside)


async def eventually(condition: Callable[[], T], limit_s: float = LIMIT_S) -> T:
    """Poll `condition` and return its first truthy result. Fails after a long timeout."""
    end = time.monotonic() + limit_s
    while not (value := condition()):
        assert time.monotonic() < end, "it never became true"
        await asyncio.sleep(0.01)
    return value


class Station:
    """A network namespace, kept alive by a helper process.

    The helper exits with the test process, which removes the namespace.
    """

    def __init__(self) -> None:
        self._holder = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo ready; exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == b"ready\n"
        self.ip("link set lo up")

    def close(self) -> None:
        """Terminate the helper process, which removes the namespace."""
        assert self._holder.stdin is not None
        self._holder.stdin.close()
        self._holder.wait(LIMIT_S)
        assert self._holder.stdout is not None
        self._holder.stdout.close()

    @property
    def pid(self) -> int:
        """The pid of a process in the namespace."""
        return self._holder.pid

    def ip(self, *commands: str) -> None:
        """Run `ip` commands in order."""
        text = "".join(f"{command}\n" for command in commands)
        subprocess.run([*self._enter, "ip", "-batch", "-"], input=text, text=True, check=True, timeout=LIMIT_S)

    def show(self, *words: str) -> list[dict[str, Any]]:
        """Return the output of `ip -j`."""
        done = subprocess.run([*self._enter, "ip", "-j", *words], capture_output=True, check=True, timeout=LIMIT_S)
        return json.loads(done.stdout or b"[]")

    def addresses(self, device: str) -> list[tuple[str, int]]:
        """Return address and prefix length of every address on a device that is not link-local."""
        found = [info for link in self.show("addr", "show", "dev", device) for info in link["addr_info"]]
        return [(info["local"], info["prefixlen"]) for info in found if info["scope"] == "global"]

    def neighbour(self, address: str, device: str) -> str | None:
        """Return the MAC that this station has cached for `address`."""
        return next((entry.get("lladdr") for entry in self.show("neigh", "show", address, "dev", device)), None)

    def set(self, path: str, value: str) -> None:
        """Write a setting below /proc/sys/net."""
        self.call(lambda: Path(f"/proc/sys/net/{path}").write_text(value))

    def packets(self, protocol: int, device: str) -> socket.socket:
        """Return a non-blocking packet socket on a device."""

        def opened() -> socket.socket:
            found = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.htons(protocol))
            found.bind((device, protocol))
            return found

        return self.call(opened)

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the namespace, with its own event loop."""
        return self.call(lambda: asyncio.run(asyncio.wait_for(work, 4 * LIMIT_S)))

    def call(self, work: Callable[[], T]) -> T:
        """Run a function in the namespace. A separate thread is used, because the network namespace is set per thread."""

        def inside() -> T:
            with open(f"/proc/{self.pid}/ns/net") as namespace:
                if libc.setns(namespace.fileno(), CLONE_NEWNET):
                    raise OSError(ctypes.get_errno(), "setns")
            return work()

        return in_thread(inside)

    @property
    def _enter(self) -> list[str]:
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net"]


class Segment:
    """A node with its bridge vmbr0, and a peer whose device wire0 is connected to it."""

    def __init__(self, node: Station, peer: Station) -> None:
        self.node, self.peer = node, peer
        node.ip(f"link add wire1 type veth peer name wire0 netns {peer.pid}", "link set wire1 up")
        self.plug()
        peer.ip(
            f"link set wire0 address {PEER_MAC}",
            "link set wire0 up",
            "addr add 10.9.0.2/24 dev wire0",
            "addr add fd09::2/64 dev wire0 nodad",
        )

    def plug(self) -> None:
        """Create the bridge, and connect the peer's network device to it."""
        self.node.ip(
            f"link add vmbr0 address {NODE_MAC} type bridge forward_delay 0",
            "link set wire1 master vmbr0",
            "link set vmbr0 up",
        )


@pytest.fixture
def station() -> Iterator[Callable[[], Station]]:
    """Return a function that creates network namespaces (`Station`) for one test."""
    privileged.require()
    made: list[Station] = []

    def make() -> Station:
        made.append(Station())
        return made[-1]

    yield make
    for each in reversed(made):
        each.close()


@pytest.fixture
def segment(station: Callable[[], Station]) -> Segment:
    """A node and a peer on the same network segment."""
    return Segment(station(), station())


def hold(cloud: CloudAddress) -> HoldAddress:
    return HoldAddress(Ticket(1), cloud, UNTIL, Reason.ELECTED)


def drop(cloud: CloudAddress) -> DropAddress:
    return DropAddress(Ticket(2), cloud, Reason.NOT_MASTER)


def announce(cloud: CloudAddress) -> AnnounceAddress:
    return AnnounceAddress(Ticket(3), cloud, UNTIL)


@asynccontextmanager
async def opened(cloud: CloudAddress | None, **options: Any) -> AsyncIterator[tuple[Addresses, list[Event]]]:
    """Open the effect. Yields it and the list of events observed so far."""
    seen: list[Event] = []
    effect = Addresses(cloud, seen.append, **options)
    await effect.open()
    try:
        yield effect, seen
    finally:
        await effect.close()


def ghostly(cloud: CloudAddress) -> bytes:
    """Return a frame that announces `cloud` from the MAC address of a nonexistent machine."""
    return announcement_frame(ip_address(cloud.ip), bytes.fromhex(GHOST.replace(":", "")))


def speak(segment: Segment, *frames: bytes) -> None:
    """Send raw frames from the peer."""
    with segment.peer.packets(0, "wire0") as found:
        for frame in frames:
            found.send(frame)


class Ear:
    """Collects the MAC addresses that announce `cloud` to the peer. Frames are parsed independently of the code under test."""

    def __init__(self, segment: Segment, cloud: CloudAddress) -> None:
        self._socket, self._cloud = segment.peer.packets(ETHERTYPE[cloud], "wire0"), cloud
        self.macs: list[str] = []

    def listen(self) -> list[str]:
        """Return all MAC addresses collected so far."""
        while True:
            try:
                frame = self._socket.recv(2048)
            except BlockingIOError:
                return self.macs
            if mac := self.announces(frame):
                self.macs.append(mac)

    def announces(self, frame: bytes) -> str | None:
        """Return the MAC that `frame` announces for the address, or None if the frame is not an announcement."""
        to = frame[:6].hex(":")
        if self._cloud is FOUR:
            address = socket.inet_aton(FOUR.ip)
            request = frame[12:22] == bytes.fromhex("08060001080006040001")
            right = to == "ff:ff:ff:ff:ff:ff" and request and frame[28:32] == frame[38:42] == address
            return frame[22:28].hex(":") if right else None
        address = socket.inet_pton(socket.AF_INET6, SIX.ip)
        right = to == "33:33:00:00:00:01" and frame[54:55] == b"\x88" and frame[62:78] == address
        return frame[80:86].hex(":") if right else None

    def close(self) -> None:
        self._socket.close()


@pytest.fixture
def ear(segment: Segment, request: pytest.FixtureRequest) -> Iterator[Ear]:
    """A listener on the peer that collects announcements of the test's cloud IP."""
    found = Ear(segment, request.getfixturevalue("cloud"))
    yield found
    found.close()
