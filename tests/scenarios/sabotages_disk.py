"""Sabotages of the rules about the heartbeat disk."""

from typing import Any

from corolistener.core.disk import beats
from corolistener.core.disk.state import Promise
from corolistener.core.fencing import kinds, poison_requests
from corolistener.core.vms import poison


def _any_answer(s: Any, mail: Any) -> bool:
    return mail.node in s.disk.cells and bool(s.disk.cells[mail.node].answered)


DISK: dict[str, list[tuple[Any, str, Any]]] = {
    "no poison request is sent": [(poison_requests, "_to_ask", lambda s, now: [])],
    "any answer on the disk is a proof": [(poison_requests, "answered", _any_answer)],
    "all absences have the same token": [(poison_requests, "new_token", lambda s: "token")],
    "a cell that stands still is a proof": [
        (poison_requests, "answered", lambda s, mail: not beats.moves(s, mail.node, s.pace.last_step))
    ],
    "the disk proves although an adoption is not stored": [(kinds.ByDisk, "needs_rows", False)],
    "a node answers while its VM runs": [(poison, "emptied", lambda s: True)],
    "a node answers while its service runs": [(poison, "serves", lambda s: False)],
    "a node answers before its promise is on the disk": [(poison, "stored", lambda s: True)],
    "a new daemon forgets the promise": [(Promise, "inherit", lambda self, token: None)],
    "a half goes on alone after its promise": [(beats, "promised", lambda s: False)],
    "a request of an earlier absence is obeyed": [(poison, "current", lambda s, mail, now: True)],
    "a node with a lease obeys a request": [(poison, "left_behind", lambda s, now: True)],
    "a node that cannot destroy its VMs feeds its watchdog": [(poison, "overdue", lambda s, now: False)],
    "the disk never shows that no quorum exists": [(beats, "_look_for_heirs", lambda s, now: None)],
}
