"""Sabotages of the rules about late migrations, restarted daemons without a lease, and adoptions that a node has not stored."""

from typing import Any

from corolistener.core.ledger import adopted
from corolistener.core.membership import waiver
from corolistener.core.model.config import ProofKind
from corolistener.core.vms import abandonment, arrivals, reconciler
from corolistener.core.vms.instances import Instances
from corolistener.core.vms.watchdog import dangers

_listed = Instances.listed


def _believes_the_list(instances: Instances, *rest: Any) -> None:
    """Count a listed instance as confirmed suspended, although a call of the previous process may still resume it."""
    _listed(instances, *rest)
    for instance in instances.vms.values():
        instance.unsure = False


DOUBLES: dict[str, list[tuple[Any, str, Any]]] = {
    "a migrated VM runs without its target's daemon": [(arrivals, "paused", lambda s, row: False)],
    "a daemon that never had a lease keeps its image locks": [
        (reconciler, "abandoned", lambda s, now: s.lease.ever_held and abandonment.abandoned(s, now))
    ],
    "a node waives its watchdog without telling the others": [(waiver, "announced", lambda known, step: known)],
    "a waiver needs no commit": [(dangers, "guards_vms", lambda s: ProofKind.WATCHDOG in s.config.vms.proofs)],
    "a recovery resumes outdated memory": [(abandonment, "watch", lambda s, now: None)],
    "a new daemon believes that its instances stay suspended": [(Instances, "listed", _believes_the_list)],
    "a timeout proves a node off that has not stored an adoption": [(adopted, "unstored", lambda s, node: [])],
    "an adoption is not marked": [(adopted, "marked", lambda s, row: row)],
}
