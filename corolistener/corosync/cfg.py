"""Control of corosync itself: addresses and links of nodes, reload, and shutdown with a vote (libcfg)."""

from __future__ import annotations

import socket
from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from ._cfg import ffi, lib
from .errors import check
from .handle import Handle, Library, c_string, text

if TYPE_CHECKING:
    from ._cfg import Address, LinkStruct

MOST_REASON = 255
"""Maximum length in bytes of the reason for kill_node()."""


class Shutdown(IntEnum):
    """The shutdown modes. A tracker is a client that has registered to vote on shutdown requests.

    - REQUEST: ask the trackers, and shut down only if they all agree.
    - REGARDLESS: ask the trackers, but ignore their votes.
    - IMMEDIATE: do not ask the trackers.
    """

    REQUEST = 0
    REGARDLESS = 1
    IMMEDIATE = 2


class ShutdownRequested(NamedTuple):
    """The local corosync was asked to shut down. Clients must call reply_to_shutdown() within `cfg.shutdown_timeout` ms."""

    flags: Shutdown


class Link(NamedTuple):
    """One knet link from this node to another. `mtu` is in bytes. `connected` is only knet's estimate.

    The addresses are strings as knet reports them. An IPv6 address ends in `%` and the index of its interface.
    """

    number: int
    connected: bool
    dynconnected: bool
    mtu: int
    source: str
    destination: str


class NodeStatus(NamedTuple):
    """knet's status of a node. `links` are the enabled links. The onwire fields are versions of knet's wire protocol."""

    node: int
    reachable: bool
    remote: bool
    external: bool
    onwire_min: int
    onwire_max: int
    onwire: int
    links: tuple[Link, ...]


_library = Library(
    ffi,
    lib.corosync_cfg_fd_get,
    lib.corosync_cfg_dispatch,
    lib.corosync_cfg_finalize,
    lib.CS_DISPATCH_ONE_NONBLOCKING,
)


class Cfg(Handle):
    """A connection to the cfg service. After trackstart(), dispatch() returns ShutdownRequested."""

    def __init__(self) -> None:
        """Connect to corosync. Raises LibraryUnavailable (not running), Access (permission denied) or TryAgain (busy)."""
        callbacks = ffi.new("corosync_cfg_callbacks_t *")
        callbacks.corosync_cfg_shutdown_callback = lib.cfg_shutdown_requested
        handle = ffi.new("corosync_cfg_handle_t *")
        check("corosync_cfg_initialize", lib.corosync_cfg_initialize(handle, callbacks))
        super().__init__(_library, handle[0])

    def dispatch(self) -> list[ShutdownRequested]:
        """Return the events since the last call, oldest first. Never blocks. See `Handle` for the errors."""
        return self._dispatch_events()

    def local_get(self) -> int:
        """This node's id."""
        node = ffi.new("unsigned int *")
        self._call_checked(lib.corosync_cfg_local_get, node)
        return node[0]

    def get_node_addrs(self, node: int) -> tuple[str, ...]:
        """Return the addresses of a node, ordered by link number. Node id 0 means this node. Raises NotExist for a node that is
        not on the ring.

        corosync 3.1.7 reports all addresses with the address family of the first address. If a node has both IPv4 and IPv6
        links, use only the first address, and take the others from node_status().
        """
        addresses = ffi.new("corosync_cfg_node_address_t[]", lib.CFG_MAX_LINKS)
        count = ffi.new("int *")
        self._call_checked(lib.corosync_cfg_get_node_addrs, node, lib.CFG_MAX_LINKS, count, addresses)
        return tuple(_format_sockaddr(addresses[i]) for i in range(count[0]))

    def node_status(self, node: int) -> NodeStatus:
        """Return knet's status of a node and its links. Raises FailedOperation for a node that is not configured."""
        status = ffi.new("struct corosync_cfg_node_status_v1 *")
        self._call_checked(lib.corosync_cfg_node_status_get, node, lib.CFG_NODE_STATUS_V1, status)
        links = enumerate(status.link_status[i] for i in range(lib.CFG_MAX_LINKS))
        return NodeStatus(
            status.nodeid,
            bool(status.reachable),
            bool(status.remote),
            bool(status.external),
            status.onwire_min,
            status.onwire_max,
            status.onwire_ver,
            tuple(_link_from_struct(number, link) for number, link in links if link.enabled),
        )

    def reload_config(self) -> None:
        """Make every node on the ring reload its own corosync.conf.

        A node whose file is invalid keeps its current configuration. If the local file is invalid, this call raises
        InvalidParam, but the other nodes still reload. The result on a remote node is visible only in that node's cmap
        (corosync 3.1.7):

        - If the file has invalid values, `config.reload_status` contains the error code (1 means success).
        - If the file cannot be parsed, `config.reload_status` does not change, but `config.totemconfig_reload_in_progress`
          stays 1 until the next reload.
        """
        self._call_checked(lib.corosync_cfg_reload_config)

    def reopen_log_files(self) -> None:
        """Make corosync on this node reopen its log files, after a log rotation."""
        self._call_checked(lib.corosync_cfg_reopen_log_files)

    def kill_node(self, node: int, reason: str) -> None:
        """Make corosync on a node log `reason` (at most 255 bytes) and exit at once. This does not fence the node.

        Raises NotExist for a node that is not on the ring.
        """
        self._call_checked(lib.corosync_cfg_kill_node, node, c_string("corosync_cfg_kill_node", reason, MOST_REASON))

    def try_shutdown(self, flags: Shutdown = Shutdown.REQUEST) -> None:
        """Shut down corosync on this node. The call waits for the trackers' votes, so it needs its own thread and handle.

        Raises Busy if a tracker refused or did not answer in time. Raises Exist while another shutdown request is in progress.
        """
        self._call_checked(lib.corosync_cfg_try_shutdown, flags)

    def reply_to_shutdown(self, agree: bool) -> None:
        """Vote on the pending shutdown request, if any. In the mode REQUEST, a single "no" cancels the shutdown."""
        reply = lib.COROSYNC_CFG_SHUTDOWN_FLAG_YES if agree else lib.COROSYNC_CFG_SHUTDOWN_FLAG_NO
        self._call_checked(lib.corosync_cfg_replyto_shutdown, reply)

    def trackstart(self) -> None:
        """Register as a tracker, so that dispatch() reports shutdown requests.

        A shutdown in the mode REQUEST fails if any tracker does not reply.
        """
        self._call_checked(lib.corosync_cfg_trackstart, 0)

    def trackstop(self) -> None:
        """Stop receiving shutdown requests. This undoes trackstart()."""
        self._call_checked(lib.corosync_cfg_trackstop)


def _format_sockaddr(address: Address) -> str:
    """Convert a sockaddr_in or sockaddr_in6 to an address string."""
    if ffi.cast("struct sockaddr *", address.address).sa_family == lib.AF_INET6:
        in6 = ffi.addressof(ffi.cast("struct sockaddr_in6 *", address.address), "sin6_addr")
        return socket.inet_ntop(socket.AF_INET6, ffi.buffer(in6)[:])
    in4 = ffi.addressof(ffi.cast("struct sockaddr_in *", address.address), "sin_addr")
    return socket.inet_ntop(socket.AF_INET, ffi.buffer(in4)[:])


def _link_from_struct(number: int, link: LinkStruct) -> Link:
    return Link(
        number,
        bool(link.connected),
        bool(link.dynconnected),
        link.mtu,
        text(ffi.string(link.src_ipaddr)),
        text(ffi.string(link.dst_ipaddr)),
    )


@ffi.def_extern("cfg_shutdown_requested", onerror=_library.failed)
def _on_shutdown_requested(handle: int, flags: int) -> None:
    _library.inboxes[handle].values.append(ShutdownRequested(Shutdown(flags)))
