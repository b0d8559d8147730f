"""Sabotages of the rules about the service, and about the nodes that can be master."""

from dataclasses import replace
from typing import Any

from corolistener.core.mastership import ability, keeper, mastership, possible_holders, service_limits
from corolistener.core.mastership.duties import Duties
from corolistener.core.membership import group
from corolistener.core.membership.facts import Facts
from corolistener.core.membership.formation import Formed
from corolistener.core.membership.group import Group
from corolistener.core.model.config import ProofKind
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.messages import Hello
from corolistener.core.protocol.reasons import Reason
from corolistener.core.state import State
from corolistener.core.vms.watchdog import dangers
from corolistener.ids import Instant, NodeId
from corolistener.sim.world.keeper import Keeper

_choose, _adopt, _deadline, _form = mastership.choose, Duties.adopt, keeper._deadline, group.form
_stopped_at = possible_holders.stopped_at


def _status_is_memory(hellos: dict[NodeId, Hello], *rest: Any) -> Formed:
    formed = _form(hellos, *rest)
    return replace(formed, remembering=formed.remembering | {node for node, hello in hellos.items() if hello.holding})


def _renewed_by_any_daemon(s: State, now: Instant) -> Instant:
    return _deadline(s, now) if s.lease.ends is not None else Instant(now + s.config.timing.holder_deadline_ms)


def _as_if_killable(s: State, now: Instant) -> Instant:
    return Instant(_deadline(s, now) + (0 if s.config.serving.killable else s.config.serving.stop_ms))


def _without_proofs(s: State, node: NodeId) -> Instant | None:
    s.holders.unattended = set()
    return _stopped_at(s, node)


def _first_is_a_takeover(s: State) -> Facts:
    yield from _choose(s)
    s.elected.first = NodeId(0)


def _always_awaited(s: State, now: Instant) -> bool:
    """Stop the service before dropping the cloud IP, even if the cluster has continued without this node."""
    return s.lease.valid(now) and (s.mode is Mode.LEAVING or s.why_not in (Reason.SUPERSEDED_MASTER, Reason.DISALLOWED))


SERVICE: dict[str, list[tuple[Any, str, Any]]] = {
    "a stop of the service has all the time it wants": [
        (service_limits, "overdue", lambda s, now: False),
        (keeper, "_deadline", lambda s, now: 10**12),
    ],
    "time proves that a node without a keeper has let go": [(possible_holders, "KEEPER_SINCE", 0)],
    "the service never fails over": [(possible_holders, "stopped_at", lambda s, node: None)],
    "a database is promoted without a proof": [(possible_holders, "stopped_at", _without_proofs)],
    "the keeper gets no deadline": [(Keeper, "set", lambda self, at: None)],
    "a daemon without a lease prolongs the deadline": [(keeper, "_deadline", _renewed_by_any_daemon)],
    "the keeper waits until a slow stop should be over": [(keeper, "_deadline", _as_if_killable)],
    "the watchdog is fed whatever the service does": [(dangers, "service_overruns", lambda s, now: False)],
    "any proof shortens the time for a stop": [(possible_holders, "FINAL", tuple(ProofKind))],
    "a hook's status counts as memory": [(group, "form", _status_is_memory)],
    "a node without a keeper is master": [(keeper, "allows", lambda s: True)],
    "nobody waits for a service that cannot be killed": [
        (possible_holders, "wait_ms", lambda s, node: s.config.timing.holder_deadline_ms)
    ],
    "daemons of the ring are not waited for at a start": [(Group, "starting", property(lambda self: False))],
    "the first master after a start swaps priorities": [(mastership, "choose", _first_is_a_takeover)],
    "a master that cannot serve stays": [(ability, "proceed", lambda s, now: None)],
    "a new daemon believes the status of a half-stopped service": [
        (Duties, "adopt", lambda self, found, out: _adopt(self, replace(found, deadline=None), out))
    ],
    "a disallowed former master keeps the cloud IP": [(mastership, "_hands_over", _always_awaited)],
}
