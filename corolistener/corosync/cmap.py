"""corosync's map of configuration and run-time state (libcmap): typed values with dotted keys."""

from __future__ import annotations

from enum import IntEnum, IntFlag
from typing import NamedTuple

from ._cmap import ffi, lib
from .cmap_reader import _NUMBERS, Reader, _decode_value, _encode_key, _library
from .cmap_reader import FIRST_SIZE as FIRST_SIZE
from .cmap_reader import Value as Value
from .errors import NoSections, NotExist
from .handle import TYPE_CHECKING, c_string, encoded, text

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ._cdata import CData, Chars
    from ._cmap import NotifyValue


class Map(IntEnum):
    """Selects one of corosync's two maps: configuration and run-time state, or the read-only counters under `stats.`."""

    ICMAP = 0
    STATS = 1


class Type(IntEnum):
    """The type of a value in cmap.

    INT and UINT types map to Python's int, FLOAT and DOUBLE to float, STRING to str, and BINARY to bytes.
    """

    INT8 = 1
    UINT8 = 2
    INT16 = 3
    UINT16 = 4
    INT32 = 5
    UINT32 = 6
    INT64 = 7
    UINT64 = 8
    FLOAT = 9
    DOUBLE = 10
    STRING = 11
    BINARY = 12


class Event(IntFlag):
    """The kinds of change to a key that can be tracked."""

    DELETED = 1
    MODIFIED = 2
    ADDED = 4


EVERY_EVENT = Event.ADDED | Event.MODIFIED | Event.DELETED


class KeyChanged(NamedTuple):
    """A tracked key has changed. `new` is None if it was deleted, `old` is None if it was added."""

    event: Event
    key: str
    new: Value | None
    old: Value | None


class Cmap(Reader):
    """A connection to one of corosync's maps. After track_add(), dispatch() returns KeyChanged.

    A key is 3 to 255 characters long, and may contain only a-z A-Z 0-9 . _ - / and the colon. Creating any other key raises
    NameTooLong.
    """

    def __init__(self, which: Map = Map.ICMAP) -> None:
        """Connect to corosync. Raises LibraryUnavailable (not running), Access (permission denied) or TryAgain (busy)."""
        super().__init__(which)

    def dispatch(self) -> list[KeyChanged]:
        """Return the events since the last call, oldest first. Never blocks. See `Handle` for the errors."""
        return self._dispatch_events()

    def get_typed(self, key: str) -> tuple[Type, Value]:
        """Return the type and the value of `key`. Raises NotExist if the key does not exist."""
        kind, raw = self._read_type_and_bytes(_encode_key("cmap_get", key))
        return Type(kind), _decode_value(kind, raw)

    def set(self, key: str, value: Value, kind: Type) -> None:
        """Create `key`, or change its value and type. Raises InvalidParam for BINARY or STRING above 16 KiB.

        Raises Access if the key is read-only. Raises OverflowError or TypeError if `value` does not fit the type `kind`.
        """
        raw = _encode_value(value, kind)
        self._call_checked(lib.cmap_set, _encode_key("cmap_set", key), ffi.from_buffer(raw), len(raw), kind)

    def delete(self, key: str) -> None:
        """Remove `key`. Raises NotExist if the key does not exist, and Access if the key is read-only."""
        self._call_checked(lib.cmap_delete, _encode_key("cmap_delete", key))

    def inc(self, key: str) -> None:
        """Add 1 to the value of `key`. Raises NotExist if the key is missing, InvalidParam if the value is not an integer."""
        self._call_checked(lib.cmap_inc, _encode_key("cmap_inc", key))

    def dec(self, key: str) -> None:
        """Subtract 1 from `key`. Raises NotExist if the key is missing, InvalidParam if the value is not an integer."""
        self._call_checked(lib.cmap_dec, _encode_key("cmap_dec", key))

    def keys(self, prefix: str = "") -> list[str]:
        """The keys that begin with `prefix`, or all keys, sorted."""
        start = c_string("cmap_iter_init", prefix, lib.CMAP_KEYNAME_MAXLEN) if prefix else ffi.NULL
        iteration = ffi.new("cmap_iter_handle_t *")
        name = ffi.new("char[]", lib.CMAP_KEYNAME_MAXLEN + 1)
        self._call_checked(lib.cmap_iter_init, start, iteration)
        found = []
        try:
            while True:
                self._call_checked(lib.cmap_iter_next, iteration[0], name, ffi.NULL, ffi.NULL)
                found.append(text(ffi.string(name)))
        except NoSections:
            return sorted(found)
        finally:
            self._call_under_lock(lib.cmap_iter_finalize, self._handle, iteration[0])

    def iterate(self, prefix: str = "") -> Iterator[tuple[str, Value]]:
        """Iterate over the keys that begin with `prefix`, sorted, with their values. Skips keys that are deleted meanwhile."""
        for key in self.keys(prefix):
            try:
                yield key, self.get(key)
            except NotExist:
                continue

    def track_add(self, key: str, *, prefix: bool = False, events: Event = EVERY_EVENT) -> int:
        """Subscribe to `events` of `key`, and return a tracking handle.

        If `prefix` is True, all keys that begin with `key` are tracked. The key need not exist yet. Setting a key to its
        present value is not an event.
        """
        name = c_string("cmap_track_add", key, lib.CMAP_KEYNAME_MAXLEN) if key else ffi.NULL
        flags = events | (lib.CMAP_TRACK_PREFIX if prefix else 0)
        track = ffi.new("cmap_track_handle_t *")
        self._call_checked(lib.cmap_track_add, name, flags, lib.cmap_key_changed, ffi.NULL, track)
        return track[0]

    def track_delete(self, track: int) -> None:
        """Cancel a subscription made with track_add(). Raises BadHandle if the tracking handle `track` is unknown."""
        self._call_checked(lib.cmap_track_delete, track)


def _encode_value(value: Value, kind: Type) -> bytes:
    """The inverse of `_decode_value`. Raises TypeError or OverflowError if `value` does not fit the type `kind`."""
    if isinstance(value, (str, bytes)):
        if kind != (Type.STRING if isinstance(value, str) else Type.BINARY):
            raise TypeError(f"{value!r} is not a valid {kind.name}")
        return encoded(value)
    if kind not in _NUMBERS:
        raise TypeError(f"{value!r} is not a valid {kind.name}")
    return ffi.buffer(ffi.new(_NUMBERS[kind], value))[:]


def _decode_notify_value(value: NotifyValue) -> Value | None:
    return _decode_value(value.type, ffi.buffer(value.data, value.len)[:]) if value.type else None


@ffi.def_extern("cmap_key_changed", onerror=_library.failed)
def _on_key_changed(
    handle: int, track: int, event: int, key: Chars, new: NotifyValue, old: NotifyValue, context: CData
) -> None:
    value = KeyChanged(Event(event), text(ffi.string(key)), _decode_notify_value(new), _decode_notify_value(old))
    _library.inboxes[handle].values.append(value)
