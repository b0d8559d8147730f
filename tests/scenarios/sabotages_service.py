"""Sabotages of the rules about the service, and about the nodes that can be master."""

from dataclasses import replace
from typing import Any

from corolistener.core.mastership import ability, mastership, possible_holders, service_limits
from corolistener.core.mastership.duties import Duties
from corolistener.core.membership.facts import Facts
from corolistener.core.membership.group import Group
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Known
from corolistener.core.protocol.reasons import Reason
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId

_over, _choose, _adopt = mastership.holder_excluded, mastership.choose, Duties.adopt


def _over_by_time(s: State, node: NodeId, now: Instant) -> bool:
    """Assume that a lost node has released everything after a time, even without a daemon (the former rule)."""
    unattended, s.holders.unattended = s.holders.unattended, set()
    try:
        return _over(s, node, now)
    finally:
        s.holders.unattended = unattended


def _first_is_a_takeover(s: State) -> Facts:
    yield from _choose(s)
    s.elected.first = NodeId(0)


def _grace_only(known: Known) -> int:
    return known.grace_ms


def _always_awaited(s: State, now: Instant) -> bool:
    """Stop the service before dropping the cloud IP, even if the cluster has continued without this node."""
    return s.lease.valid(now) and (s.mode is Mode.LEAVING or s.why_not in (Reason.SUPERSEDED_MASTER, Reason.DISALLOWED))


SERVICE: dict[str, list[tuple[Any, str, Any]]] = {
    "a stop of the service has all the time it wants": [(service_limits, "overdue", lambda s, now: False)],
    "time proves that a node without a daemon has let go": [(mastership, "holder_excluded", _over_by_time)],
    "the service never fails over": [(mastership, "holder_excluded", lambda s, node, now: False)],
    "a database is promoted without a proof": [(possible_holders, "_need_proofs", lambda s: None)],
    "nobody waits for a service that cannot be killed": [
        (service_limits, "may_last_ms", _grace_only),
        (service_limits, "overdue", lambda s, now: False),
    ],
    "daemons of the ring are not waited for at a start": [(Group, "starting", property(lambda self: False))],
    "the first master after a start swaps priorities": [(mastership, "choose", _first_is_a_takeover)],
    "a master that cannot serve stays": [(ability, "proceed", lambda s, now: None)],
    "a new daemon believes the status of a half-stopped service": [
        (Duties, "adopt", lambda self, found, out: _adopt(self, replace(found, started=False), out))
    ],
    "a disallowed former master keeps the cloud IP": [(mastership, "_hands_over", _always_awaited)],
}
