"""The part of `cmap` that `corolistener -l` needs. It has no enums or named tuples, whose imports are slower than the query."""

from ._cmap import ffi, lib
from .errors import InvalidParam, check
from .handle import Handle, Library, c_string, text

Value = int | float | str | bytes

FIRST_SIZE = 512
"""Size in bytes of the first buffer for a value. Nearly every value fits, so get() usually needs only one request."""

_STRING = 11
_C_TYPES = ("int8_t", "uint8_t", "int16_t", "uint16_t", "int32_t", "uint32_t", "int64_t", "uint64_t", "float", "double")
_NUMBERS = {kind: f"{name} *" for kind, name in enumerate(_C_TYPES, 1)}
"""The pointer type for each numeric `cmap.Type`."""
_library = Library(ffi, lib.cmap_fd_get, lib.cmap_dispatch, lib.cmap_finalize, lib.CS_DISPATCH_ONE_NONBLOCKING)


class Reader(Handle):
    """A connection that reads single keys. `which` is a `cmap.Map`."""

    def __init__(self, which: int = 0) -> None:
        handle = ffi.new("cmap_handle_t *")
        check("cmap_initialize_map", lib.cmap_initialize_map(handle, which))
        super().__init__(_library, handle[0])

    def get(self, key: str) -> Value:
        """The value of `key`. Raises NotExist."""
        return _decode_value(*self._read_type_and_bytes(_encode_key("cmap_get", key)))

    def _read_type_and_bytes(self, key: bytes) -> tuple[int, bytes]:
        """Return the type and the raw bytes of a value of any size. Retries if the value grows during the read."""
        size = ffi.new("size_t *", FIRST_SIZE)
        kind = ffi.new("cmap_value_types_t *")
        while True:
            offered = size[0]
            buffer = ffi.new("char[]", offered)
            try:
                self._call_checked(lib.cmap_get, key, buffer, size, kind)
            except InvalidParam:
                self._call_checked(lib.cmap_get, key, ffi.NULL, size, kind)
                if size[0] <= offered:
                    raise
            else:
                return kind[0], ffi.buffer(buffer, size[0])[:]


def _encode_key(call: str, key: str) -> bytes:
    return c_string(call, key, lib.CMAP_KEYNAME_MAXLEN)


def _decode_value(kind: int, raw: bytes) -> Value:
    """Convert bytes from corosync to a Python value. A value of an unknown type is returned as bytes."""
    if kind == _STRING:
        return text(raw.partition(b"\0")[0])
    number = _NUMBERS.get(kind)
    return ffi.cast(number, ffi.from_buffer(raw))[0] if number else raw
