"""Closed process groups: ordered multicast, group membership, and changes of the ring (libcpg, model V1)."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from ._cpg import ffi, lib
from .errors import BadHandle, Exist, NameTooLong, NoSections, NotExist, check
from .handle import Handle, Library, encoded, text
from .values import RingId

if TYPE_CHECKING:
    from ._cdata import Array, CData
    from ._cpg import Address, Name, Ring


class Reason(IntEnum):
    """The reason why a process joined or left a group. In a list of current members, the reason is UNDEFINED."""

    UNDEFINED = 0
    JOIN = 1
    LEAVE = 2
    NODEDOWN = 3
    NODEUP = 4
    PROCDOWN = 5


class Process(NamedTuple):
    """A process in a group."""

    node: int
    pid: int
    reason: Reason = Reason.UNDEFINED


class Delivered(NamedTuple):
    """A message in the joined group. All members receive messages in the same order, including their own."""

    group: str
    node: int
    pid: int
    message: bytes


class GroupChanged(NamedTuple):
    """The processes that are now in `group`, and those that left and joined since the previous GroupChanged."""

    group: str
    members: tuple[Process, ...]
    left: tuple[Process, ...]
    joined: tuple[Process, ...]


class RingChanged(NamedTuple):
    """The ring has changed. corosync also sends this event after our own join().

    `members` lists all nodes on the ring, including nodes that have no process in a group.
    """

    ring: RingId
    members: tuple[int, ...]


Value = Delivered | GroupChanged | RingChanged

_REASONS = {reason.value: reason for reason in Reason}
_library = Library(ffi, lib.cpg_fd_get, lib.cpg_dispatch, lib.cpg_finalize, lib.CS_DISPATCH_ONE_NONBLOCKING)


class Cpg(Handle):
    """A connection to cpg, which can join a group only once. dispatch() returns Delivered, GroupChanged and RingChanged."""

    def __init__(self) -> None:
        """Connect to corosync. Raises LibraryUnavailable (not running), Access (permission denied) or TryAgain (busy)."""
        model = ffi.new("cpg_model_v1_data_t *")
        model.model = lib.CPG_MODEL_V1
        model.cpg_deliver_fn = lib.cpg_delivered
        model.cpg_confchg_fn = lib.cpg_group_changed
        model.cpg_totem_confchg_fn = lib.cpg_ring_changed
        model.flags = lib.CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF
        handle = ffi.new("cpg_handle_t *")
        status = lib.cpg_model_initialize(handle, lib.CPG_MODEL_V1, ffi.cast("cpg_model_data_t *", model), ffi.NULL)
        check("cpg_model_initialize", status)
        super().__init__(_library, handle[0])
        self._group: Name | None = None
        self._left = False

    def dispatch(self) -> list[Value]:
        """Return the events since the last call, oldest first. Never blocks. See `Handle` for the errors."""
        return self._dispatch_events()

    def join(self, group: str | bytes) -> None:
        """Join `group`, a name of at most 128 bytes. The join is complete when a GroupChanged contains this process.

        Raises Exist if this handle has joined before, or if another handle of this process is in the group. Raises TryAgain
        while corosync still lists an earlier handle of this process in the group.
        """
        if self._group is not None:  # after a leave, corosync 3.1 refuses a new join, and libcpg would retry for ever
            raise Exist("cpg_join")
        name = _encode_group_name("cpg_join", group)
        self._call_checked(lib.cpg_join, name)
        self._group = name

    def leave(self) -> None:
        """Leave the group. After that, the handle can only be closed. Raises NotExist if no group is joined."""
        self._call_checked(lib.cpg_leave, self._require_joined_group("cpg_leave"))
        self._left = True

    def mcast(self, message: bytes) -> None:
        """Send a message to the joined group. Raises TryAgain if corosync's queue is full, and NotExist if no group is joined.

        A message larger than max_atomic_msgsize() is sent in pieces and delivered as a whole. Sending such a message takes
        longer. If the group changes during that time, the call raises Interrupt and no member receives the message.
        """
        # if no group is joined, corosync would only log an error and drop the message
        self._require_joined_group("cpg_mcast_joined")
        base = ffi.from_buffer(message)
        iovec = ffi.new("struct iovec *", {"iov_base": base, "iov_len": len(message)})
        with self._calling:  # no await_turn: libcpg sees corosync's flow control for this call, and sends nothing
            check("cpg_mcast_joined", lib.cpg_mcast_joined(self._handle, lib.CPG_TYPE_AGREED, iovec, 1))

    def membership(self, group: str | bytes) -> tuple[Process, ...]:
        """Return the processes in `group`, even if this handle has not joined that group. Empty if there is no such group."""
        members = ffi.new("struct cpg_address[]", lib.CPG_MEMBERS_MAX)
        count = ffi.new("int *")
        self._call_checked(lib.cpg_membership_get, _encode_group_name("cpg_membership_get", group), members, count)
        return _decode_processes(members, count[0])

    def groups(self) -> dict[str, tuple[Process, ...]]:
        """All groups on this ring, and the processes in each group."""
        iteration = ffi.new("cpg_iteration_handle_t *")
        description = ffi.new("struct cpg_iteration_description_t *")
        self._call_checked(lib.cpg_iteration_initialize, lib.CPG_ITERATION_ALL, ffi.NULL, iteration)
        found: dict[str, tuple[Process, ...]] = {}
        try:
            while (status := self._call_under_lock(lib.cpg_iteration_next, iteration[0], description)) != NoSections.status:
                check("cpg_iteration_next", status)
                group = _decode_group_name(description.group)
                found[group] = (*found.get(group, ()), Process(description.nodeid, description.pid))
        finally:
            self._call_under_lock(lib.cpg_iteration_finalize, iteration[0])
        return found

    def local_nodeid(self) -> int:
        """This node's id."""
        node = ffi.new("unsigned int *")
        self._call_checked(lib.cpg_local_get, node)
        return node[0]

    def max_atomic_msgsize(self) -> int:
        """The size in bytes of the largest message that is not sent in pieces."""
        size = ffi.new("uint32_t *")
        self._call_checked(lib.cpg_max_atomic_msgsize_get, size)
        return size[0]

    def flow_controlled(self) -> bool:
        """Whether mcast() would raise TryAgain now."""
        state = ffi.new("cpg_flow_control_state_t *")
        self._call_checked(lib.cpg_flow_control_state_get, state)
        return state[0] == lib.CPG_FLOW_CONTROL_ENABLED

    def _require_joined_group(self, call: str) -> Name:
        """Return the name of the joined group. Raises NotExist if no group is joined.

        This check is needed because leaving a group that was not joined would block the handle forever.
        """
        if not self._handle:
            raise BadHandle(call)
        if self._group is None or self._left:
            raise NotExist(call)
        return self._group


def _encode_group_name(call: str, group: str | bytes) -> Name:
    raw = encoded(group)
    if len(raw) > lib.CPG_MAX_NAME_LENGTH:
        raise NameTooLong(call)
    return ffi.new("struct cpg_name *", {"length": len(raw), "value": raw})


def _decode_group_name(name: Name) -> str:
    return text(ffi.unpack(name.value, name.length))


def _decode_processes(addresses: Array[Address], count: int) -> tuple[Process, ...]:
    found = (addresses[i] for i in range(count))
    return tuple(Process(one.nodeid, one.pid, _REASONS.get(one.reason, Reason.UNDEFINED)) for one in found)


@ffi.def_extern("cpg_delivered", onerror=_library.failed)
def _on_delivered(handle: int, group: Name, node: int, pid: int, message: CData, size: int) -> None:
    _library.inboxes[handle].values.append(Delivered(_decode_group_name(group), node, pid, ffi.buffer(message, size)[:]))


@ffi.def_extern("cpg_group_changed", onerror=_library.failed)
def _on_group_changed(
    handle: int,
    group: Name,
    members: Array[Address],
    members_count: int,
    left: Array[Address],
    left_count: int,
    joined: Array[Address],
    joined_count: int,
) -> None:
    lists = ((members, members_count), (left, left_count), (joined, joined_count))
    _library.inboxes[handle].values.append(GroupChanged(_decode_group_name(group), *(_decode_processes(*one) for one in lists)))


@ffi.def_extern("cpg_ring_changed", onerror=_library.failed)
def _on_ring_changed(handle: int, ring: Ring, count: int, members: Array[int]) -> None:
    value = RingChanged(RingId(ring.nodeid, ring.seq), tuple(ffi.unpack(members, count)))
    _library.inboxes[handle].values.append(value)
