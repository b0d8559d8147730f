"""Sabotages of xapi mode."""

from dataclasses import replace
from typing import Any

from corolistener.core import invariants
from corolistener.core.fencing import kinds, poison_requests
from corolistener.core.mastership import mastership
from corolistener.core.model.xapi import Checkpoint, HostStage
from corolistener.core.protocol.events import XapiRecalled
from corolistener.core.vms.watchdog import device, needs
from corolistener.core.xapi import calls, guard, health, room, rows

_proof, _heard, _others, _leave = rows.proof, room.heard, guard._others, mastership._leave_when_ready


def _forgets(s: Any, event: Any, now: int) -> None:
    _heard(s, XapiRecalled(Checkpoint()) if isinstance(event, XapiRecalled) else event, now)


def _with_others(**values: Any) -> Any:
    def others(s: Any) -> None:
        _others(s)
        for name, value in values.items():
            setattr(s.guard, name, value)

    return others


def _says_farewell(s: Any, held: bool, now: int) -> None:
    s.guard = replace(s.guard, engaged=False)
    _leave(s, held, now)


def _suspend_counts(s: Any, node: int, row: Any) -> str:
    return "suspend" if s.replica.ledger.proven(node) else _proof(s, node, row)


UNCHECKED = (invariants, "CHECKS", {name: check for name, check in invariants.CHECKS.items() if name != "fed-lawfully"})
XAPI: dict[str, list[tuple[Any, str, Any]]] = {
    "xapi: a host without a lease feeds its watchdog": [(needs, "_on_host", lambda host: needs.Feed.LEASE), UNCHECKED],
    "xapi: the watchdog of an online host rests": [(device, "_relied_on", lambda s: s.xapi.own.stage is HostStage.STARTING)],
    "xapi: the proof suspend counts": [
        (kinds, "for_xapi", lambda vms, known: kinds.accepted(vms, known.weak)),
        (rows, "proof", _suspend_counts),
    ],
    "xapi: a host is dead when it leaves the view": [
        (rows, "proof", lambda s, node, row: "" if s.group.includes(node) else "watchdog")
    ],
    "xapi: a host without VMs in the ledger needs no proof": [(guard, "_others", _with_others(live=frozenset()))],
    "xapi: the disk's answer is a proof at once": [(poison_requests, "was_reset", lambda *_: True)],
    "xapi: a daemon that leaves says farewell": [(mastership, "_leave_when_ready", _says_farewell)],
    "xapi: a host disarms without a commit": [(guard, "_released", lambda *_: True)],
    "xapi: a disarmed host is fenced": [(guard, "_others", _with_others(fenceable=frozenset(range(9))))],
    "xapi: the last host of a shutdown stays bound": [(guard, "spared", lambda s: False)],
    "xapi: a new process forgets its stage": [(room, "heard", _forgets)],
    "xapi: INVALID does not end the stack": [(calls, "invalidate", lambda s, tell: None)],
    "xapi: every claim gets the master lock": [(rows, "held", lambda *_: False)],
    "xapi: a failed xapi is not noticed": [(health, "proceed", lambda *_: None)],
}
