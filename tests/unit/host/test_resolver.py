"""Resolving ring addresses while a name server hangs: lookups run in parallel, time out, and fall back to cached results."""

import ipaddress
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from corolistener.host import resolver as names
from corolistener.host.local_node import find_own_node_id
from corolistener.host.resolver import find_unresolvable_names, resolve_ring_addresses
from corolistener.ids import NodeId

from .test_local_node import nodes

LIMIT_S = 60.0
HOME = frozenset((ipaddress.ip_address("127.0.0.1"),))
Resolver = Callable[[Callable[[str], object]], None]


@pytest.fixture
def resolver(monkeypatch: pytest.MonkeyPatch) -> Resolver:
    """Return a function that installs a callback for each lookup. Every name then resolves to 127.0.0.1."""

    def replace(looked_up: Callable[[str], object]) -> None:
        def getaddrinfo(name: str, *_: Any, **__: Any) -> list[tuple[Any, ...]]:
            looked_up(name)
            return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0))]

        monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)

    monkeypatch.setattr(names, "_known", {})
    return replace


@pytest.fixture
def dead(resolver: Resolver) -> Iterator[Callable[[], None]]:
    """Return a function that makes all later lookups hang until the test is over."""
    over = threading.Event()
    yield lambda: resolver(lambda name: over.wait(LIMIT_S))
    over.set()


def test_all_names_are_looked_up_at_once(resolver: Resolver) -> None:
    together = threading.Barrier(8, timeout=LIMIT_S)  # no lookup returns until all eight have started
    resolver(lambda name: together.wait())
    asked = [f"n{number}.example" for number in range(8)]
    assert resolve_ring_addresses(asked, LIMIT_S) == dict.fromkeys(asked, HOME)


def test_the_last_good_answer_counts_while_the_name_server_is_dead(resolver: Resolver, dead: Callable[[], None]) -> None:
    resolver(lambda name: None)
    assert resolve_ring_addresses(["n1.example"], LIMIT_S) == {"n1.example": HOME}
    dead()
    assert resolve_ring_addresses(["n1.example", "n2.example"], 0.1) == {"n1.example": HOME, "n2.example": frozenset()}
    assert find_unresolvable_names(["n1.example", "n2.example", "10.0.0.1", "fe80::1%eth0", ""], 0.1) == [
        "n1.example",
        "n2.example",
    ]


def test_a_name_that_is_known_no_more_keeps_its_address(resolver: Resolver) -> None:
    def refuse(name: str) -> None:
        raise socket.gaierror(socket.EAI_AGAIN, "no name server")

    resolver(lambda name: None)
    resolve_ring_addresses(["known.example"], LIMIT_S)
    resolver(refuse)
    assert resolve_ring_addresses(["known.example", "unknown.example"], LIMIT_S) == {
        "known.example": HOME,
        "unknown.example": frozenset(),
    }


def test_addresses_need_no_resolver(resolver: Resolver) -> None:
    def never(name: str) -> None:
        raise AssertionError(name)

    resolver(never)
    assert find_own_node_id(nodes("dead.example", "127.0.0.1")) == NodeId(2)
    assert resolve_ring_addresses(["127.0.0.1", "::1"]) == {"127.0.0.1": HOME, "::1": frozenset((ipaddress.ip_address("::1"),))}


def test_corosync_knows_its_names(dead: Callable[[], None], monkeypatch: pytest.MonkeyPatch) -> None:
    dead()
    monkeypatch.setattr(names, "read_corosync_name_cache", lambda: {"n2.example": HOME})
    assert find_own_node_id(nodes("n1.example", "n2.example")) == NodeId(2)


def test_a_corosync_that_hangs_is_not_waited_for(resolver: Resolver, monkeypatch: pytest.MonkeyPatch) -> None:
    over = threading.Event()
    monkeypatch.setattr(names, "read_corosync_name_cache", lambda: over.wait(LIMIT_S) and {})
    resolver(lambda name: None)
    try:
        assert resolve_ring_addresses(["n1.example"], 0.1) == {"n1.example": HOME}
    finally:
        over.set()
