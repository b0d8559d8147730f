"""Votes, expected votes and the quorum device (libvotequorum). Raises LibraryUnavailable with any other quorum provider."""

from __future__ import annotations

from enum import IntEnum, IntFlag
from typing import TYPE_CHECKING, NamedTuple

from ._votequorum import ffi, lib
from .errors import check
from .handle import Handle, Library, c_string, text
from .values import RingId

if TYPE_CHECKING:
    from ._cdata import Array
    from ._votequorum import NodeStruct, Ring

QDEVICE = 0
"""The node id of the quorum device in a StatesChanged."""


class Flag(IntFlag):
    """The flags of a node and of the quorum device in getinfo(). Unknown bits are kept."""

    TWO_NODE = 1
    QUORATE = 2
    WAIT_FOR_ALL = 4
    LAST_MAN_STANDING = 8
    AUTO_TIE_BREAKER = 16
    ALLOW_DOWNSCALE = 32
    QDEVICE_REGISTERED = 64
    QDEVICE_ALIVE = 128
    QDEVICE_CAST_VOTE = 256
    QDEVICE_MASTER_WINS = 512


class NodeState(IntEnum):
    """The state of a node in votequorum. UNKNOWN is used for the quorum device and for unrecognized state codes."""

    UNKNOWN = 0
    MEMBER = 1
    DEAD = 2
    LEAVING = 3


class Info(NamedTuple):
    """The result of getinfo().

    - `node`, `state`, `votes`, `expected_votes`, `flags` and `qdevice_name` describe the queried node.
    - The other fields describe the cluster as the local node sees it.
    - `total_votes` includes `qdevice_votes` if the quorum device casts its votes.
    """

    node: int
    state: NodeState
    votes: int
    expected_votes: int
    highest_expected: int
    total_votes: int
    quorum: int
    flags: Flag
    qdevice_votes: int
    qdevice_name: str


class Node(NamedTuple):
    """A node and its state. Node QDEVICE is the quorum device."""

    node: int
    state: NodeState


class StatesChanged(NamedTuple):
    """An event with this node's quorum state and all known nodes, including non-members and the quorum device."""

    quorate: bool
    nodes: tuple[Node, ...]


class NodelistChanged(NamedTuple):
    """The nodes of the new `ring`. A quorum device must use this ring id in qdevice_poll()."""

    ring: RingId
    nodes: tuple[int, ...]


class ExpectedVotesChanged(NamedTuple):
    """The expected votes of the cluster have changed to `expected_votes`."""

    expected_votes: int


Value = StatesChanged | NodelistChanged | ExpectedVotesChanged

_STATES = {state.value: state for state in NodeState}
_library = Library(
    ffi,
    lib.votequorum_fd_get,
    lib.votequorum_dispatch,
    lib.votequorum_finalize,
    lib.CS_DISPATCH_ONE_NONBLOCKING,
)


class VoteQuorum(Handle):
    """A connection to votequorum. After trackstart(), dispatch() returns the types in Value."""

    turns = None

    def __init__(self) -> None:
        """Connect to corosync. Raises LibraryUnavailable (not running), Access (permission denied) or TryAgain (busy)."""
        callbacks = ffi.new("votequorum_callbacks_t *")
        callbacks.votequorum_quorum_notify_fn = lib.votequorum_states_changed
        callbacks.votequorum_nodelist_notify_fn = lib.votequorum_nodelist_changed
        callbacks.votequorum_expectedvotes_notify_fn = lib.votequorum_expected_changed
        handle = ffi.new("votequorum_handle_t *")
        check("votequorum_initialize", lib.votequorum_initialize(handle, callbacks))
        super().__init__(_library, handle[0])

    def dispatch(self) -> list[Value]:
        """Return the events since the last call, oldest first. Never blocks. See `Handle` for the errors."""
        return self._dispatch_events()

    def getinfo(self, node: int) -> Info:
        """Return the votes and state of `node`; 0 is this node. Raises NotExist if votequorum has no record of the node."""
        info = ffi.new("struct votequorum_info *")
        self._call_checked(lib.votequorum_getinfo, node, info)
        return Info(
            info.node_id,
            _STATES.get(info.node_state, NodeState.UNKNOWN),
            info.node_votes,
            info.node_expected_votes,
            info.highest_expected,
            info.total_votes,
            info.quorum,
            Flag(info.flags),
            info.qdevice_votes,
            text(ffi.string(info.qdevice_name)),
        )

    def setexpected(self, votes: int) -> None:
        """Set the expected votes of the cluster, on all nodes.

        Raises InvalidParam if `votes` is less than the total votes of the current members, or so high that quorum would be
        lost.
        """
        self._call_checked(lib.votequorum_setexpected, votes)

    def setvotes(self, node: int, votes: int) -> None:
        """Set the votes of a node. Raises NameNotFound for an unknown node, InvalidParam if quorum would be lost."""
        self._call_checked(lib.votequorum_setvotes, node, votes)

    def trackstart(self, *, current: bool = True, changes: bool = True) -> None:
        """Subscribe to events for dispatch(): the present state (`current`), and every later change (`changes`)."""
        flags = (lib.CS_TRACK_CURRENT if current else 0) | (lib.CS_TRACK_CHANGES_ONLY if changes else 0)
        self._call_checked(lib.votequorum_trackstart, 0, flags)

    def trackstop(self) -> None:
        """Stop tracking. Raises NotExist if there was no trackstart(changes=True)."""
        self._call_checked(lib.votequorum_trackstop)

    def qdevice_register(self, name: str) -> None:
        """Register a quorum device for this node. Raises Exist if a different device is already registered.

        The device counts as dead until the first qdevice_poll(). Its votes are counted only if `quorum.device.model` is
        configured. The registration is not tied to this connection: any program can poll or unregister the device by name.
        """
        self._call_checked(lib.votequorum_qdevice_register, _encode_device_name("votequorum_qdevice_register", name))

    def qdevice_unregister(self, name: str) -> None:
        """Unregister the quorum device. Raises InvalidParam if `name` is wrong, NotExist if no device is registered."""
        self._call_checked(lib.votequorum_qdevice_unregister, _encode_device_name("votequorum_qdevice_unregister", name))

    def qdevice_update(self, name: str, new_name: str) -> None:
        """Rename the quorum device. Raises InvalidParam if `name` is wrong, NotExist if no device is registered."""
        call = "votequorum_qdevice_update"
        self._call_checked(lib.votequorum_qdevice_update, _encode_device_name(call, name), _encode_device_name(call, new_name))

    def qdevice_poll(self, name: str, cast_vote: bool, ring: RingId) -> None:
        """Report that the device is alive, and whether it votes. The call must be repeated within `quorum.device.timeout` ms.

        Raises MessageError if `ring` is not the ring id of the latest NodelistChanged, InvalidParam if `name` is wrong, and
        NotExist if no device is registered.
        """
        ring_id = ffi.new("votequorum_ring_id_t *", {"nodeid": ring.node, "seq": ring.seq})
        self._call_checked(
            lib.votequorum_qdevice_poll, _encode_device_name("votequorum_qdevice_poll", name), cast_vote, ring_id[0]
        )

    def qdevice_master_wins(self, name: str, allow: bool) -> None:
        """Set whether the quorum device's vote alone may keep this partition quorate.

        Raises InvalidParam if `name` is wrong, NotExist if no device is registered.
        """
        self._call_checked(
            lib.votequorum_qdevice_master_wins, _encode_device_name("votequorum_qdevice_master_wins", name), allow
        )


def _encode_device_name(call: str, name: str) -> bytes:
    return c_string(call, name, lib.VOTEQUORUM_QDEVICE_MAX_NAME_LEN - 1)


@ffi.def_extern("votequorum_states_changed", onerror=_library.failed)
def _on_states_changed(handle: int, context: int, quorate: int, count: int, nodes: Array[NodeStruct]) -> None:
    found = (nodes[i] for i in range(count))
    states = tuple(Node(one.nodeid, _STATES.get(one.state, NodeState.UNKNOWN)) for one in found)
    _library.inboxes[handle].values.append(StatesChanged(bool(quorate), states))


@ffi.def_extern("votequorum_nodelist_changed", onerror=_library.failed)
def _on_nodelist_changed(handle: int, context: int, ring: Ring, count: int, nodes: Array[int]) -> None:
    members = tuple(ffi.unpack(nodes, count)) if count else ()
    _library.inboxes[handle].values.append(NodelistChanged(RingId(ring.nodeid, ring.seq), members))


@ffi.def_extern("votequorum_expected_changed", onerror=_library.failed)
def _on_expected_changed(handle: int, context: int, expected_votes: int) -> None:
    _library.inboxes[handle].values.append(ExpectedVotesChanged(expected_votes))
