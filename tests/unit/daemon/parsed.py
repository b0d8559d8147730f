"""Runs the handler of a verb without a cluster, to see what it asks the core for."""

import asyncio
from types import SimpleNamespace
from typing import Any

from corolistener.core.protocol.events import ChangeAsked
from corolistener.daemon.control.sessions import Peer, Request, Session
from corolistener.daemon.control.verbs import VERBS
from corolistener.daemon.requests.operators import Operators
from corolistener.wire.control.arguments import validate_arguments


class _Taken(Exception):
    """Ends the handler when it passes an event to the core."""


def _take(events: list[object]) -> None:
    raise _Taken(*events)


def parsed(verb: str, args: dict[str, Any], nodes: int = 3) -> object:
    """Return the request or the change of corosync.conf that the core gets. Raises RequestRefused."""
    files = SimpleNamespace(nodes=[SimpleNamespace(id=node + 1, name="") for node in range(nodes)])
    core = SimpleNamespace(config_file_states=lambda: files, policy_contradiction=lambda request, also: "")
    node: Any = SimpleNamespace(process_events=_take, core=core, config=SimpleNamespace(me=1))
    validate_arguments(verb, args)
    request = Request(verb, args, Session(Peer(1, 0, 0, "admin"), print, print), print)
    try:
        asyncio.run(VERBS[verb].method(Operators(node, None), request))  # type: ignore[arg-type]
    except _Taken as taken:
        (event,) = taken.args
        return event.change if isinstance(event, ChangeAsked) else event.body
    raise AssertionError(f"{verb} did not reach the core")
