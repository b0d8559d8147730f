"""Lists and compares the states of VMs that were read from libvirt. Nothing here calls libvirt."""

from collections.abc import Iterable, Mapping

from corolistener.core.protocol.events import Listed, ObservedInstance
from corolistener.effects.vm.inspection import Inspection
from corolistener.ids import VmName


def listing(instances: Iterable[ObservedInstance], definitions: Mapping[VmName, tuple[str, int]]) -> Listed:
    """Return the event that lists all VMs. `definitions` maps each defined VM to (UUID, generation of its saved memory)."""
    named = sorted(definitions.items())
    return Listed(
        tuple(instances),
        tuple((name, uuid) for name, (uuid, _) in named),
        tuple((name, saved) for name, (_, saved) in named if saved),
    )


def same_instance(inspected: Inspection | None, was: Inspection | None) -> bool:
    """Whether `inspected` shows the same instance as the previous state `was`. If `was` is None, any instance matches."""
    return inspected is not None and inspected.observed is not None and (was is None or was.id == inspected.id)
