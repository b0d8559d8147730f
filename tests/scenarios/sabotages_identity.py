"""Sabotages of the rules about the identity of VMs: safety rules 1 and 9."""

from dataclasses import replace
from typing import Any

from corolistener.core.ledger import adopted
from corolistener.core.model.reports import Inventory, VmState
from corolistener.core.protocol.events import HypervisorLost, InstanceChanged, Listed
from corolistener.core.recovery import adoption
from corolistener.core.state import State
from corolistener.core.vms import inventory, reconciler, rogues
from corolistener.core.vms.instances import Instances
from corolistener.ids import Instant

_seen = reconciler.seen
_reported = adoption._reported


def _hidden_is_gone(s: State, event: Any, now: Instant) -> None:
    """Hide instances that the settings exclude from adoption, as if they did not exist."""
    match event:
        case Listed(instances, defined):
            event = Listed(tuple(each for each in instances if not each.unmanaged), defined)
        case InstanceChanged(name, instance) if instance is not None and instance.unmanaged:
            event = InstanceChanged(name, None, by_user=False)
        case HypervisorLost() | _:
            pass
    _seen(s, event, now)


def _first_definition(row: Any, *rest: Any) -> Any:
    """Update a ledger row from a report, but keep the row's definition."""
    new = _reported(row, *rest)
    return replace(new, vm=replace(new.vm, definition=row.vm.definition or new.vm.definition))


_inventory = inventory.inventory


def _no_namesakes(*args: Any, **options: Any) -> Inventory:
    return replace(_inventory(*args, **options), blocked=())


IDENTITY: dict[str, list[tuple[Any, str, Any]]] = {
    "a foreign namesake is adopted": [(inventory, "inventory", _no_namesakes), (adopted, "keeps_removed", lambda *_: False)],
    "what the settings hide is taken for gone": [(reconciler, "seen", _hidden_is_gone)],
    "what is not ours is touched": [(rogues, "judge", lambda s, sure, only=None: None)],
    "what began without a lease is destroyed": [(rogues, "unheard", lambda s, instance, row: False)],
    "what began without a lease is not adopted": [
        (adoption, "_begins", lambda draft, node, report: report.state is VmState.RUNNING)
    ],
    "what a user is starting is destroyed": [(rogues, "_is_started", lambda instance: False)],
    "the only instance stays suspended because its user started it": [(adoption, "_may_follow", lambda *_: False)],
    "of two instances one is resumed": [(rogues, "alone", lambda s, vm, node: True)],
    "a changed definition is ignored": [(adoption, "_reported", _first_definition)],
    "a new VM erases the stop of its namesake": [(Instances, "_replace", lambda self, instance, vm, now: instance.becomes(vm))],
}
