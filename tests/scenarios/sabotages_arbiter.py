"""Sabotages of the arbiter on the heartbeat disk."""

from typing import Any

from corolistener.core.disk import arbiter, beats
from corolistener.core.disk.state import Arbiter
from corolistener.core.fencing import side
from corolistener.core.model.disk import Claim
from corolistener.core.model.quorum import Quorum


def _undoubting(s: Any, side: Any, now: Any, contend: Any = arbiter._contend) -> None:
    doubt, s.replica.doubt = s.replica.doubt, ""
    contend(s, side, now)
    s.replica.doubt = doubt


def _unwritten(s: Any) -> dict[int, Claim]:
    return {node: s.arbiter.claim if node == s.me else cell.claim for node, cell in s.disk.cells.items() if cell.claim}


ARBITER: dict[str, list[tuple[Any, str, Any]]] = {
    "no half bids": [(arbiter, "_advance", lambda s, claims, now: None)],
    "a mark refuses no half": [(arbiter, "marked_against", lambda s, claims, side: "")],
    "a half with a doubted ledger bids": [(arbiter, "_contend", _undoubting)],
    "a higher ballot stops no bid": [(arbiter, "outbid", lambda s, claims: False)],
    "a claim need not be read back": [(arbiter, "read_back", lambda s: bool(s.disk.life)), (arbiter, "_claims", _unwritten)],
    "a missing claim is no mark": [(arbiter, "unknown", lambda s, claims: "" if s.me in claims else "no claim")],
    "a new daemon forgets the mark": [(Arbiter, "inherit", lambda self, claim: setattr(self, "claim", claim and Claim()))],
    "a write of a dead daemon outranks the next one": [(beats, "life_landed", lambda s: True)],
    "the mark is erased before the others are in sync": [
        (arbiter, "synced", lambda s, in_sync: True),
        (arbiter, "_erase", lambda s, in_sync, now, erase=arbiter._erase: erase(s, frozenset(s.group.present), now)),
    ],
    "the mark is never erased": [(arbiter, "synced", lambda s, in_sync: s.arbiter.claim is None)],
    "the lease relies on votequorum's vote": [(Quorum, "cast", lambda self, nodes: self.device)],
    "a recovery leaves the former winner's mark": [(arbiter, "overrules", lambda s: False)],
    "a half goes on before it has the disk's vote": [(side, "voted", lambda s: True)],
}
