"""The part of `quorum` that `corolistener -l` needs. Like `cmap_reader`, it has no enums or named tuples."""

from __future__ import annotations

from ._quorum import ffi, lib
from .errors import check
from .handle import TYPE_CHECKING, Handle, Library

if TYPE_CHECKING:
    from ._cdata import Array
    from ._quorum import Ring

_library = Library(ffi, lib.quorum_fd_get, lib.quorum_dispatch, lib.quorum_finalize, lib.CS_DISPATCH_ONE_NONBLOCKING)


class Tracker(Handle):
    """A connection to the quorum service that reports its events as plain tuples."""

    def __init__(self) -> None:
        model = ffi.new("quorum_model_v1_data_t *")
        model.model = lib.QUORUM_MODEL_V1
        model.quorum_notify_fn = lib.quorum_changed
        model.nodelist_notify_fn = lib.quorum_nodelist_changed
        handle = ffi.new("quorum_handle_t *")
        kind = ffi.new("uint32_t *")
        data = ffi.cast("quorum_model_data_t *", model)
        status = lib.quorum_model_initialize(handle, lib.QUORUM_MODEL_V1, data, kind, ffi.NULL)
        check("quorum_model_initialize", status)
        super().__init__(_library, handle[0])
        self._kind = kind[0]

    def changes(self) -> list[tuple[bool | None, tuple[int, int], tuple[tuple[int, ...], ...]]]:
        """Return (quorate, ring, lists of nodes) for each new event. `quorate` is None for a `NodelistChanged`."""
        return self._dispatch_events()

    def trackstart(self, *, current: bool = True, changes: bool = True) -> None:
        """Subscribe to events for dispatch(): the current state (`current`), and every later change (`changes`).

        Each NodelistChanged precedes the matching QuorumChanged. Raises Exist if changes are already tracked; corosync still
        sends the current state in that case.
        """
        flags = (lib.CS_TRACK_CURRENT if current else 0) | (lib.CS_TRACK_CHANGES_ONLY if changes else 0)
        self._call_checked(lib.quorum_trackstart, flags)


def _decode_node_ids(nodes: Array[int], count: int) -> tuple[int, ...]:
    return tuple(ffi.unpack(nodes, count)) if count else ()


@ffi.def_extern("quorum_changed", onerror=_library.failed)
def _on_quorum_changed(handle: int, quorate: int, ring: Ring, count: int, nodes: Array[int]) -> None:
    value = bool(quorate), (ring.nodeid, ring.seq), (_decode_node_ids(nodes, count),)
    _library.inboxes[handle].values.append(value)


@ffi.def_extern("quorum_nodelist_changed", onerror=_library.failed)
def _on_nodelist_changed(
    handle: int,
    ring: Ring,
    members_count: int,
    members: Array[int],
    joined_count: int,
    joined: Array[int],
    left_count: int,
    left: Array[int],
) -> None:
    lists = ((members, members_count), (joined, joined_count), (left, left_count))
    value = None, (ring.nodeid, ring.seq), tuple(_decode_node_ids(*one) for one in lists)
    _library.inboxes[handle].values.append(value)
