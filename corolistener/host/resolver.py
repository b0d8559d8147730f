"""Resolves ring addresses to IP addresses, even if the name server is down. The name server may be a VM of this cluster.

corosync resolves the names in its file only when it starts or reloads, and then caches the addresses. So this module prefers
the addresses that corosync has cached. Queries to the system resolver run in parallel. If a name is still unresolved after
LOOK_UP_S, the last successful result for that name is used.
"""

import ipaddress
import socket
import time
from collections.abc import Iterable
from concurrent.futures import Future
from functools import partial
from typing import TypeVar

from corolistener.corosync.cfg import Cfg
from corolistener.corosync.cmap import Cmap
from corolistener.corosync.errors import CsError
from corolistener.host.threads import start_thread

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Found = frozenset[Address]
T = TypeVar("T")

LOOK_UP_S = 1.0
"""The longest time that a look-up may take, for any number of names."""
_known: dict[str, Found] = {}
"""Cache of the last successful lookup of each name in this process."""


def resolve_ring_addresses(addresses: Iterable[str], within_s: float = LOOK_UP_S) -> dict[str, Found]:
    """Map each ring address (IP address or name) to its IP addresses. The set is empty if a name is not resolved in time."""
    found = {text: frozenset((literal,)) if (literal := parse_ip_address(text)) else Found() for text in addresses}
    names = [text for text, literal in found.items() if text and not literal]  # an empty name would resolve to this machine
    if names:
        end = time.monotonic() + within_s
        corosync = start_thread(read_corosync_name_cache)
        asked = {name: start_thread(partial(_resolve_and_cache, name)) for name in names}
        said = _result_by_deadline(end, corosync) or {}
        found |= {name: said.get(name) or _result_by_deadline(end, asked[name]) or _known.get(name, Found()) for name in names}
    return found


def find_unresolvable_names(addresses: Iterable[str], within_s: float = LOOK_UP_S) -> list[str]:
    """Return the names that do not resolve in time. corosync would hang on such a name when it reloads its configuration."""
    names = (name for name in addresses if name and parse_ip_address(name) is None)
    return [name for name, found in resolve_uncached(names, within_s).items() if not found]


def resolve_uncached(names: Iterable[str], within_s: float = LOOK_UP_S) -> dict[str, Found]:
    """Map each name to the addresses that the system resolver returns in time. No cached result is used."""
    end = time.monotonic() + within_s
    asked = {name: start_thread(partial(_resolve_and_cache, name)) for name in names}
    return {name: _result_by_deadline(end, answer) or Found() for name, answer in asked.items()}


def read_corosync_name_cache() -> dict[str, Found]:
    """Map the host names in the running corosync's nodelist to their addresses.

    Returns an empty dict if corosync is not running. Blocks if corosync hangs.
    """
    try:
        with Cmap() as values, Cfg() as nodes:
            found = dict[str, Found]()
            for key in values.keys("nodelist.node."):
                entry, _, link = key.rpartition(".")
                if not link.endswith("_addr") or parse_ip_address(name := str(values.get(key))):
                    continue
                told = _address_in_ring(nodes, int(values.get(f"{entry}.nodeid")), int(link[len("ring") : -len("_addr")]))
                if (address := parse_ip_address(told)) is not None:
                    found[name] = frozenset((address,))
            return found
    except (CsError, ValueError):
        return {}


def parse_ip_address(text: str) -> Address | None:
    """Parse an IP address, and drop the interface suffix of a link-local address. Returns None if `text` is no IP address."""
    try:
        return ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None


def _address_in_ring(nodes: Cfg, node: int, link: int) -> str:
    """Return the address of a node's link, or "" if it is unknown. For links other than 0, only knet reports the address."""
    if link == 0:
        return next(iter(nodes.get_node_addrs(node)), "")
    return next((each.destination for each in nodes.node_status(node).links if each.number == link), "")


def _resolve_and_cache(name: str) -> Found:
    """Resolve a name and cache the addresses. Returns an empty set on failure. May block for a minute."""
    try:
        answers = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return Found()
    found = frozenset(address for answer in answers if (address := parse_ip_address(str(answer[4][0]))) is not None)
    if found:
        _known[name] = found
    return found


def _result_by_deadline(end: float, answer: Future[T]) -> T | None:
    try:
        return answer.result(max(0.0, end - time.monotonic()))
    except TimeoutError:
        return None
