"""Reads properties of a systemd service from the system bus. `systemctl show` tells the same, but costs a process.

The messages follow the D-Bus specification, and the names org.freedesktop.systemd1(5). The connection stays open.
"""

import os
import re
import socket
import struct
import threading
from collections.abc import Sequence

SOCKET = "/run/dbus/system_bus_socket"
ANSWER_S = 0.2
SERVICE = re.compile(r"([\w@:-]+)(\.service)?", re.ASCII)
"""The names that systemctl takes as they are, apart from adding the suffix."""
SYSTEMD, BUS = "org.freedesktop.systemd1", "org.freedesktop.DBus"
OF_UNIT = ("LoadState", "ActiveState", "SubState")
"""The properties of the interface Unit. All others are looked for in Service."""
CALL, RETURN, SIGNAL, NO_AUTO_START = 1, 2, 4, 2
HEAD = struct.Struct("<cBBBIII")
"""Byte order, type, flags, version, length of the body, serial, and length of the header's fields."""


class UnitBus:
    """A connection that is opened at first use, and again after an error. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._line: socket.socket | None = None
        self._serial = 0

    def properties(self, unit: str, names: Sequence[str]) -> dict[str, str] | None:
        """Return the values as systemctl prints them; None if the bus does not tell them soon. Blocks."""
        if (name := SERVICE.fullmatch(unit)) is None:
            return None
        path = "/org/freedesktop/systemd1/unit/" + re.sub("[^A-Za-z]", lambda odd: f"_{ord(odd[0]):02x}", f"{name[1]}.service")
        with self._lock:
            try:
                line = self._line or self._connect()
                return {each: self._get(line, path, each) for each in names}
            except (OSError, ValueError, struct.error):
                if self._line is not None:
                    self._line.close()
                self._line = None
                return None

    def _connect(self) -> socket.socket:
        line = self._line = socket.socket(socket.AF_UNIX)
        line.settimeout(ANSWER_S)
        line.connect(SOCKET)
        line.sendall(f"\0AUTH EXTERNAL {str(os.geteuid()).encode().hex()}\r\n".encode())
        if not line.recv(1024).startswith(b"OK "):
            raise ValueError("not admitted")
        line.sendall(b"BEGIN\r\n")
        self._call(line, (BUS, "/org/freedesktop/DBus", BUS, "Hello"))
        return line

    def _get(self, line: socket.socket, path: str, name: str) -> str:
        interface = f"{SYSTEMD}.{'Unit' if name in OF_UNIT else 'Service'}"
        variant = self._call(line, (SYSTEMD, path, f"{BUS}.Properties", "Get"), interface, name)
        kind, number = struct.unpack_from("<4sI", variant)
        if kind not in (b"\1u\0\0", b"\1s\0\0"):
            raise ValueError("neither a number nor a string")
        return str(number) if b"u" in kind else variant[8 : 8 + number].decode()

    def _call(self, line: socket.socket, method: tuple[str, str, str, str], *arguments: str) -> bytes:
        """Call a method (destination, path, interface, member) with strings, and return the body of its reply."""
        fields = body = b""
        for kind, value in zip((b"\6\1s\0", b"\1\1o\0", b"\2\1s\0", b"\3\1s\0"), method, strict=True):
            fields = _padded(fields, 8) + kind + _string(value)
        fields = _padded(fields, 8) + b"\x08\1g\0%c%s\0" % (len(arguments), b"s" * len(arguments))
        for value in arguments:
            body = _padded(body, 4) + _string(value)
        self._serial = self._serial % 0xFFFFFFFF + 1
        line.sendall(HEAD.pack(b"l", CALL, NO_AUTO_START, 1, len(body), self._serial, len(fields)) + _padded(fields, 8) + body)
        while True:  # only one call is in flight, and an error closes the connection: so the next reply is the right one
            order, kind, _, _, size, _, before = HEAD.unpack(_read(line, HEAD.size))
            if order != b"l" or kind not in (RETURN, SIGNAL):
                raise ValueError("no reply")
            before += -before % 8
            rest = _read(line, before + size)
            if kind == RETURN:
                return rest[before:]


def _padded(data: bytes, to: int) -> bytes:
    return data + bytes(-len(data) % to)


def _string(text: str) -> bytes:
    return struct.pack("<I", len(text)) + text.encode() + b"\0"


def _read(line: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (more := line.recv(min(size - len(data), 1 << 16))):
            raise ValueError("closed")
        data += more
    return data


properties = UnitBus().properties
