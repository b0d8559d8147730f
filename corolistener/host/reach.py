"""Tests whether ports of other machines are reachable: TCP with a connection attempt, UDP with corosync's ping statistics. Also
tests whether a local port is free. Blocks."""

import os
import socket
from collections.abc import Iterable
from enum import Enum
from functools import partial

from corolistener.corosync.cmap import Cmap, Map
from corolistener.corosync.errors import CsError
from corolistener.errors import EffectError
from corolistener.host.resolver import Address
from corolistener.host.threads import start_thread
from corolistener.ids import NodeId

PREFIX = "stats.knet.node"
PINGS = 8
"""Number of unanswered pings after which a link is considered broken. corosync pings each link at least twice a second."""

Place = tuple[str, int]
"""An address and a TCP port."""


class Reached(Enum):
    """The result of connecting to a TCP port. CLOSED means that the connection was refused."""

    OPEN = "open"
    CLOSED = "closed"
    SILENT = "silent"


def probe_tcp_ports(places: Iterable[Place], timeout_s: float) -> dict[Place, Reached]:
    """Connect to all ports in parallel. A port is SILENT if the attempt times out, or a router or firewall reports an error."""
    attempts = {place: start_thread(partial(_probe_tcp_port, place, timeout_s)) for place in places}
    return {place: attempt.result() for place, attempt in attempts.items()}


def _probe_tcp_port(place: Place, timeout_s: float) -> Reached:
    """Try to connect to the port. The kernel times the attempt, so a delay of this program is not taken for silence."""
    try:
        socket.create_connection(place, timeout_s).close()
    except ConnectionRefusedError:
        return Reached.CLOSED
    except OSError:  # this includes TimeoutError
        return Reached.SILENT
    return Reached.OPEN


def find_silent_links() -> tuple[tuple[NodeId, int], ...]:
    """Return the sorted (node, link number) pairs of the links on which corosync's pings get no answer.

    The result is empty if the transport is not knet. Raises EffectError if corosync's statistics cannot be read.
    """
    try:
        with Cmap(Map.STATS) as counters:
            values = dict(counters.iterate(PREFIX))
    except CsError as error:
        raise EffectError("links", f"corosync does not say which links are connected: {error}") from None
    found = []
    for key in values:
        link, _, name = key.rpartition(".")
        if name == "connected" and not values[key] and int(values.get(f"{link}.tx_ping_packets", 0)) >= PINGS:
            node, _, number = link.removeprefix(PREFIX).partition(".link")
            found.append((NodeId(int(node)), int(number)))
    return tuple(sorted(found))


def why_port_unavailable(address: Address, port: int, kind: socket.SocketKind) -> str:
    """Try to bind a local port. Returns the error message, or "" if the port is free."""
    with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, kind) as probe:
        if kind is socket.SOCK_STREAM:  # closed connections (TIME_WAIT) must not make the port look busy
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((str(address), port))
        except OSError as error:
            return os.strerror(error.errno or 0)
    return ""
