"""The packet sockets: one for sending, and one per protocol for receiving.

They are opened once, at start. The kernel needs 8 ms to bind a socket to a protocol, and 16 ms to close the socket. That is too
slow for a takeover. The sending socket is never bound, so it avoids this cost. A receiving socket listens on all devices, and
its filter selects the device. So no new binding is needed when a device appears later.
"""

import asyncio
import ctypes
import socket
import struct
from collections.abc import Callable

from corolistener.effects.addresses.frames import DEAF

SO_ATTACH_FILTER = 26  # a constant from asm-generic/socket.h that Python's socket module does not define
HEARD_BYTES = 8192
LONGEST = 128


class Speaker:
    """Sends complete frames from any device."""

    def open(self) -> None:
        """Open the socket. Raises OSError if the process lacks CAP_NET_RAW, which packet sockets require."""
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)

    def close(self) -> None:
        self._socket.close()

    def send_frame(self, frame: bytes, device: str) -> None:
        """Send one frame. Raises OSError if the device is down or gone, or if its queue is full."""
        self._socket.sendto(frame, (device, int.from_bytes(frame[12:14], "big")))


class Listener:
    """Receives the incoming frames of one protocol that pass a filter. All frames are rejected until `attach_filter` is
    called."""

    def __init__(self, protocol: int, heard: Callable[[bytes], None]) -> None:
        self._protocol = protocol
        self._heard = heard

    def open(self) -> None:
        """Open the socket. Raises OSError if the process lacks CAP_NET_RAW, which packet sockets require."""
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
        self._socket = socket.socket(socket.AF_PACKET, kind, socket.htons(self._protocol))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, HEARD_BYTES)
        self.reject_all_frames()
        asyncio.get_running_loop().add_reader(self._socket, self._on_readable)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def attach_filter(self, program: bytes) -> None:
        """Attach the BPF filter `program` (see `frames`), so that the socket receives the matching frames."""
        code = ctypes.create_string_buffer(program, len(program))
        fprog = struct.pack("HP", len(program) // 8, ctypes.addressof(code))
        self._socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, fprog)

    def reject_all_frames(self) -> None:
        """Reject all frames, and discard frames that were accepted but not read yet."""
        self.attach_filter(DEAF)
        while self._receive_frame():
            pass

    def _receive_frame(self) -> bytes:
        try:
            return self._socket.recv(LONGEST)
        except OSError:  # no frame is waiting, or the device has just disappeared
            return b""

    def _on_readable(self) -> None:
        if frame := self._receive_frame():
            self._heard(frame)
