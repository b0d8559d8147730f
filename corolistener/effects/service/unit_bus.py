"""Reads properties of a systemd service from the system bus. `systemctl show` tells the same, but costs a process.

The calls are those of libsystemd (sd-bus(3)), and the names those of org.freedesktop.systemd1(5). The connection stays open.
"""

import ctypes
import functools
import re
import threading
import time
from collections.abc import Sequence

ANSWER_US = 200_000
SERVICE = re.compile(r"([\w@:-]+)(\.service)?", re.ASCII)
"""The names that systemctl takes as they are, apart from adding the suffix."""
SYSTEMD = b"org.freedesktop.systemd1"
OF_UNIT = ("LoadState", "ActiveState", "SubState")
"""The properties of the interface Unit. All others are looked for in Service."""
NUMBERS = ("MainPID", "NRestarts")


@functools.cache
def _load_libsystemd() -> ctypes.CDLL:
    return ctypes.CDLL("libsystemd.so.0")


def _raise_if_negative(status: int) -> int:
    if status < 0:
        raise OSError(-status, "sd-bus")
    return status


class UnitBus:
    """A connection that is opened at first use, and again after an error. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._bus = ctypes.c_void_p()

    def read_properties(self, unit: str, names: Sequence[str]) -> dict[str, str] | None:
        """Return the values as systemctl prints them; None if the bus does not tell them soon. Blocks."""
        if (name := SERVICE.fullmatch(unit)) is None:
            return None
        path = "/org/freedesktop/systemd1/unit/" + re.sub("[^A-Za-z]", lambda odd: f"_{ord(odd[0]):02x}", f"{name[1]}.service")
        with self._lock:
            try:
                if not self._bus:
                    self._connect()
                return {each: self._read_property(path, each) for each in names}
            except (OSError, AttributeError):  # also if the library is missing, or older than version 240
                if self._bus:
                    _load_libsystemd().sd_bus_close(self._bus)  # without a flush, which would wait for a bus that hangs
                    _load_libsystemd().sd_bus_unref(self._bus)
                self._bus = ctypes.c_void_p()
                return None

    def _connect(self) -> None:
        """Connect, and wait for the handshake here, because the timeout of a call does not limit that."""
        library = _load_libsystemd()
        end = time.monotonic() + ANSWER_US / 1e6
        _raise_if_negative(library.sd_bus_open_system(ctypes.byref(self._bus)))
        _raise_if_negative(library.sd_bus_set_method_call_timeout(self._bus, ctypes.c_uint64(ANSWER_US)))
        while not _raise_if_negative(library.sd_bus_is_ready(self._bus)):
            if time.monotonic() >= end:
                raise TimeoutError
            if not _raise_if_negative(library.sd_bus_process(self._bus, None)):
                _raise_if_negative(library.sd_bus_wait(self._bus, ctypes.c_uint64(ANSWER_US)))

    def _read_property(self, path: str, name: str) -> str:
        interface = SYSTEMD + (b".Unit" if name in OF_UNIT else b".Service")
        asked = self._bus, SYSTEMD, path.encode(), interface, name.encode(), None
        if name in NUMBERS:
            number = ctypes.c_uint32()
            _raise_if_negative(_load_libsystemd().sd_bus_get_property_trivial(*asked, ord("u"), ctypes.byref(number)))
            return str(number.value)
        text = ctypes.c_char_p()
        _raise_if_negative(_load_libsystemd().sd_bus_get_property_string(*asked, ctypes.byref(text)))
        value = (text.value or b"").decode()
        _load_libsystemd().free(text)
        return value


properties = UnitBus().read_properties
