"""Sabotages of `recover --without`: safety rule 30."""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from corolistener.core.ledger import recovered, witnesses
from corolistener.core.membership import formation, votes
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.rows import EMPTY, Version
from corolistener.core.operators import lost_majority
from corolistener.core.protocol.messages import Recover
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId

_most, _seq, _delivered, _versions = Quorum.most, recovered.seq, recovered.ordered, witnesses.versions


def _named_count(self: Quorum, nodes: Collection[NodeId], device: int) -> bool:
    return _most(self, nodes, device) or self._most(nodes, device)


def _oldest_continues(s: State, message: Recover) -> object:
    """Let the member with the lowest id open the term, whatever its ledger is."""
    witnesses.versions = lambda s, trusted=False: {node: Version(-node) for node in s.group.present}
    try:
        return _delivered(s, message)
    finally:
        witnesses.versions = _versions


_votes = votes.of

RECOVERY: dict[str, list[tuple[Any, str, Any]]] = {
    "a node with a sign of life is recovered without": [(lost_majority, "_sign_of_life", lambda *_: "")],
    "a recovery continues any member's ledger": [(recovered, "ordered", _oldest_continues)],
    "a recovery does not outrank older histories": [(recovered, "seq", lambda s, base, order: _seq(s, base, None))],
    "recoveries are only counted": [
        (recovered, "seq", lambda s, base, order: _seq(s, base, order and replace(order, wall_s=0)))
    ],
    "a recovery gives no quorum": [(votes, "of", lambda s, now: replace(_votes(s, now), enough=s.quorum.said))],
    "named nodes keep their votes": [(Quorum, "most", _named_count)],
    "the latest epoch wins over a recovery": [(formation, "_overruled", lambda hellos, last: frozenset())],
    "named nodes forget a recovery that they have heard of": [(votes, "missed_recovery", lambda s: False)],
    "a recovered node goes on at once after a boot": [(votes, "heard_at", lambda s: Instant(0))],
    "a recovery does not raise config_version": [(recovered, "file_version", lambda ledger: 0)],
    "a named node never gets its vote back": [(recovered, "next_rows", lambda s: EMPTY)],
    "a named node gets its vote before it has the ledger": [(recovered, "_up_to_date", lambda s, node: True)],
}
