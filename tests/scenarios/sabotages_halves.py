"""Sabotages of the rule by which half of a cluster goes on alone."""

from dataclasses import replace
from typing import Any

from corolistener.core.disk import arbiter
from corolistener.core.fencing import alone, schedule, start_grace
from corolistener.core.ledger import replication, resignation, sync, witnesses
from corolistener.core.membership import uplink, view_changes

_watch, _at_term, _stranded = sync.watch, sync.at_term, replication.stranded
_recalled = replication.recalled


def _never_lapses(s, now):
    before = s.replica.unproven
    _watch(s, now)
    s.replica.unproven |= before


def _begins_unproven(s, now):
    _watch(s, now)
    s.replica.unproven |= not s.lease.ever_held


def _in_sync_at_once(s, without):
    rows = _at_term(s, without)
    back = {each.key for each in rows if each.text == sync.RETURNING}
    boots = (sync.row(node, sync._in_sync(peer.boot)) for node, peer in s.group.peers.items() if str(node) in back)
    return (*rows, *boots)


HALVES: dict[str, list[tuple[Any, str, Any]]] = {
    "a half never goes on": [(alone, "proceed", lambda s, now: None)],
    "a node that has booted goes on alone": [(sync, "current", lambda s: True)],
    "a late vote lets a node go on alone": [(sync, "watch", _never_lapses)],
    "a new daemon trusts the vote that it finds": [(sync, "watch", _begins_unproven)],
    "a half does not wait for the watchdog": [(schedule, "given_up_at", lambda s, node, now: 1)],
    "a farewell keeps the right to go on": [
        (resignation, "resign", lambda s, now: True),
        (sync, "resigned", lambda s, node: True),
    ],
    "a returning node is in sync at once": [(sync, "at_term", _in_sync_at_once), (sync, "watch", _begins_unproven)],
    "a half opens a term that it cannot commit": [
        (replication, "stranded", lambda s: sync.current(s) and _stranded(s)),
        (witnesses, "obstacle", lambda s, enough, told: ""),
    ],
    "a new daemon forgets the abstention": [
        (replication, "recalled", lambda s, event: _recalled(s, replace(event, abstains=False)))
    ],
    "an abstention leaves no mark on the disk": [
        (arbiter, "_bar_itself", lambda s, now: None),
        (arbiter, "bars_itself", lambda s: True),
    ],
    "half of the ledgers know everything": [(sync, "may_be_stale", lambda s: False)],
    "a quorum that returns fences at once": [(start_grace, "watch", lambda s, now: None)],
    "a half without a network fences": [(uplink, "doubted_ms", lambda s, now: 0)],
    "a half that may be outdated takes the service": [(alone, "stale", lambda s: False)],
    "a leaving node keeps its vote": [(resignation, "_strands", lambda s: False)],
    "a node that is out of sync confirms leases": [
        (view_changes, "confirms", lambda s: True),
        (view_changes, "_without", lambda s: s.replica.without),
    ],
}
