"""Sabotages of the rules about ends and pauses of instances."""

from typing import Any

from corolistener.core.model.reports import VmState
from corolistener.core.status import reminders
from corolistener.core.vms import departure, image_locks
from corolistener.core.vms.instance import Instance, Operation
from corolistener.ids import Instant


def _no_wait_for_a_cause(instance: Instance, own: bool, now: Instant) -> None:
    """Restart a VM as soon as it is missing in the hypervisor's list, without waiting for the event with the cause."""
    if not own and instance.state is VmState.RUNNING:
        instance.failures = 1
    instance.gone()


PAUSES: dict[str, list[tuple[Any, str, Any]]] = {
    "an end without its event is a crash": [(Instance, "vanished", _no_wait_for_a_cause)],
    "every pause is ended at once": [(Instance, "_unpaused", lambda self: Operation.RESUME)],
    "a node that leaves keeps its image locks": [(image_locks, "_would_lock", lambda s, name, instance: False)],
    "a node leaves although others need its vote to shut down": [(departure, "needed", lambda s, now: False)],
    "VMs wait in silence": [(reminders, "remind", lambda s, now: None)],
}
