"""Asks corosync-qnetd whether it serves a cluster of some name.

qnetd tells clusters apart only by their names. A namesake's client takes the place of a dead node, and the survivor then gets
no vote. qnetd has no request for its names, but it refuses a client whose tie-breaker differs from its cluster's, before that
client counts (qnetd-client-msg-received.c). So a greeting with a tie-breaker that nobody uses changes no cluster.

qnetd may log the greeting as an error. The question does not find a cluster that is wholly off, and a qnetd that requires TLS
does not answer it. A running cluster cannot be renamed, so a namesake needs another qnetd.
"""

import contextlib
import enum
import socket
import struct

from corolistener.coroconf.facts import qnetd_of, read_facts
from corolistener.coroconf.tree import Document
from corolistener.host.resolver import resolve_ring_addresses

LIMIT_S = 5.0
REPLY_MOST = 1 << 15
MESSAGE = struct.Struct(">HI")
OPTION = struct.Struct(">HH")
PREINIT = 0
INIT = 3
NOBODY = 0xFFFF_FFFE
TIE_BY_NODE_ID = 3
TWO_NODE_LMS = 2
"""Unlike ffsplit, this algorithm decides nothing when a client leaves."""
HEARTBEAT_MS = 8000


class Option(enum.IntEnum):
    CLUSTER_NAME = 1
    ERROR = 6
    NODE_ID = 9
    ALGORITHM = 11
    HEARTBEAT = 12
    RING_ID = 13
    TIE_BREAKER = 21


class Reply(enum.Enum):
    """The values are qnetd's error codes."""

    FREE = 0
    NEEDS_TLS = 3
    TAKEN = 15
    UNKNOWN = None


def probe_cluster_name(host: str, port: int, cluster: str) -> Reply:
    """Return whether a cluster of this name is connected now."""
    greeting = {
        Option.NODE_ID: struct.pack(">I", NOBODY),
        Option.ALGORITHM: struct.pack(">H", TWO_NODE_LMS),
        Option.HEARTBEAT: struct.pack(">I", HEARTBEAT_MS),
        Option.RING_ID: struct.pack(">IQ", NOBODY, 1),
        Option.TIE_BREAKER: struct.pack(">BI", TIE_BY_NODE_ID, NOBODY),
    }
    with contextlib.suppress(OSError, OverflowError, ValueError, KeyError, struct.error):
        with socket.create_connection((host, port), LIMIT_S) as server:
            _exchange_message(server, PREINIT, {Option.CLUSTER_NAME: cluster.encode()})
            code = _exchange_message(server, INIT, greeting)[Option.ERROR]
        return Reply(int.from_bytes(code, "big"))
    return Reply.UNKNOWN


def _exchange_message(server: socket.socket, kind: int, options: dict[Option, bytes]) -> dict[int, bytes]:
    body = b"".join(OPTION.pack(option, len(value)) + value for option, value in options.items())
    server.sendall(MESSAGE.pack(kind, len(body)) + body)
    with server.makefile("rb") as stream:
        _, size = MESSAGE.unpack(stream.read(MESSAGE.size))
        rest = stream.read(min(size, REPLY_MOST))
    found = {}
    while rest:
        option, size = OPTION.unpack_from(rest)
        found[option] = rest[OPTION.size : OPTION.size + size]
        rest = rest[OPTION.size + size :]
    return found


def objection_to_new_cluster(host: str, port: int, cluster: str) -> str:
    """Return why a new cluster without TLS cannot use this server, or ''."""
    reply = probe_cluster_name(host, port, cluster)
    if reply is Reply.NEEDS_TLS:
        return f"corosync-qnetd on {host} requires TLS: leave out --qdevice, and run `corolistener config qdevice {host}` later"
    if reply is Reply.TAKEN:
        return f"{describe_name_clash(host, cluster)}: give another --name, or none"
    return ""


def objection_to_change(present: Document, server: tuple[str, int] | None) -> str:
    """Return why the cluster with the corosync.conf `present` cannot begin to use this server, or ''."""
    if server is None or _is_same_server(server, qnetd_of(present)):
        return ""
    host, port = server
    cluster = read_facts(present).cluster_name
    if probe_cluster_name(host, port, cluster) is not Reply.TAKEN:
        return ""
    own = "if that is this cluster, first stop corosync-qdevice on every node"
    return f"{describe_name_clash(host, cluster)}: use another corosync-qnetd; {own}"


def _is_same_server(server: tuple[str, int], other: tuple[str, int] | None) -> bool:
    if other is None or other[1] != server[1]:
        return False
    addresses = resolve_ring_addresses([server[0], other[0]])
    return server == other or bool(addresses[server[0]] & addresses[other[0]])


def describe_name_clash(host: str, cluster: str) -> str:
    return f"corosync-qnetd on {host} serves a cluster named {cluster} already, and a namesake would end its failover"
