"""Lists and compares the states of VMs that were read from libvirt. Nothing here calls libvirt."""

import os
from collections.abc import Callable, Iterable, Mapping

from corolistener.core.model import mirrors
from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.protocol.events import Defined, DefinitionSeen, Event, Listed, ObservedInstance
from corolistener.effects.vm import jobs
from corolistener.effects.vm.drivers.qemu import Qemu
from corolistener.effects.vm.inspection import Inspection, read_file_stamp
from corolistener.effects.vm.meanings import FAILED
from corolistener.host.mounts.tables import contains_path
from corolistener.ids import VmName
from corolistener.wire import unprotected


class Announced:
    """Reports the definitions in libvirt to the core (`observe`), each change once."""

    def __init__(self, observe: Callable[[Event], None]) -> None:
        self._observe = observe
        self._texts: dict[VmName, str] = {}
        self._named: dict[VmName, DefinitionSeen] = {}

    def report_all_vms(self, instances: Iterable[ObservedInstance], sights: Mapping[VmName, Inspection]) -> None:
        """Report all instances and all defined VMs."""
        named = [seen for name in sorted(sights) if (seen := _make_definition_event(name, sights[name])).uuid]
        self._texts = {name: definition for name, definition in self._texts.items() if name in sights}
        self._named = {each.name: each for each in named}
        defined = tuple((each.name, each.uuid) for each in named)
        saved = tuple((each.name, each.saved) for each in named if each.saved)
        self._observe(Listed(tuple(instances), defined, saved, tuple(each.written for each in named if each.written)))

    def report_definition_if_changed(self, name: VmName, inspected: Inspection | None) -> None:
        """Report that a VM was defined or undefined, or that its definition or its saved memory image has changed."""
        if inspected is None:
            self._texts.pop(name, None)  # the core forgets the text of a VM that is gone
        seen = _make_definition_event(name, inspected)
        if self._named.get(name, DefinitionSeen(name, "")) != seen:
            self._named.update({name: seen}) if seen.uuid else self._named.pop(name)
            self._observe(seen)

    def report_text_if_new(self, inspected: Inspection, own: bool) -> None:
        """Report the text of a new definition. Call this before any other report that refers to the definition.

        The text of a stopped VM is reported only on its origin (`own`), because other nodes have only leftovers.
        """
        found = inspected.observed or (inspected.written if own else None)
        definition = found.vm.definition if found is not None else ""
        if definition and inspected.text and self._texts.get(inspected.name) != definition:
            self._texts[inspected.name] = definition
            self._observe(Defined(inspected.name, definition, inspected.text))


def _make_definition_event(name: VmName, inspected: Inspection | None) -> DefinitionSeen:
    if inspected is None or not inspected.defined or not inspected.text:
        return DefinitionSeen(name, "")
    return DefinitionSeen(name, inspected.uuid, inspected.saved, inspected.written)


def suspended_vms(sights: Mapping[VmName, Inspection]) -> dict[VmName, tuple[str, bool]]:
    """Return each suspended VM's UUID, and whether a job of libvirt has suspended it."""
    return {
        name: (each.uuid, each.observed.pause in (Pause.BUSY, Pause.STARTING))
        for name, each in sights.items()
        if each.observed is not None and each.observed.state is VmState.SUSPENDED
    }


def written_paths(inspected: Inspection, pools: Mapping[str, str]) -> list[str]:
    """Return the paths of an instance's shared storages, and of the disks to which it writes; none without such a storage.

    Mirrors are left out: a takeover keeps their late writes away (safety rule 52).
    """
    if inspected.observed is None or inspected.parsed is None or not inspected.observed.vm.storages:
        return []
    storages = sorted(pools.get(each, each) for each in inspected.observed.vm.storages)
    paths = [each for each in (*storages, *sorted(inspected.parsed.live.data)) if each.startswith("/")]
    if mirrors_of(inspected.observed.vm):
        return [each for each in paths if not contains_path(mirrors.DIRECTORY, os.path.normpath(each))]
    return paths


def is_same_instance(inspected: Inspection | None, was: Inspection | None) -> bool:
    """Whether `inspected` shows the same instance as the previous state `was`. If `was` is None, any instance matches."""
    return inspected is not None and inspected.observed is not None and (was is None or was.id == inspected.id)


def has_new_disks_or_migration(sights: Mapping[VmName, Inspection], driver: Qemu, name: VmName) -> bool:
    """Return whether an instance has other disks or a new migration. libvirt may write that after the event, or send none."""
    was = sights.get(name)
    if was is None or was.observed is None:
        return False
    job = jobs.outgoing_migration(name)
    if job is not None and (was.observed.job is None or was.observed.job.id != job.id):
        return True
    if job is not None and not was.observed.transfers and jobs.is_transferring(name):
        return True
    if job is not None and not was.observed.sent and jobs.outgoing_phase(name) == jobs.SENT:
        return True
    return was.stamp.disks != read_file_stamp(driver, name).disks


def describe_unprotected(inspected: Inspection) -> unprotected.Domain:
    """Return a VM for the list of those without a row. It has `down` if it has failed, whether it ran before or not."""
    found = inspected.observed or inspected.written
    has_failed = inspected.meaning == FAILED or inspected.meaning.pause is Pause.PANICKED
    return unprotected.Domain(
        name=inspected.name,
        uuid=inspected.uuid,
        state=_unprotected_state(inspected),
        memory_mib=0 if found is None else found.vm.memory_kib // 1024,
        why=inspected.why[: unprotected.WHY_MOST],
        down=unprotected.CRASH if has_failed else "",
    )


def _unprotected_state(inspected: Inspection) -> str:
    """A start that fails is no crash, so a guest counts only once it can run."""
    if inspected.observed is None or inspected.meaning.pause in (Pause.STARTING, Pause.PANICKED):
        return unprotected.SAVED if inspected.has_saved_memory else unprotected.OFF
    return unprotected.RUNNING if inspected.observed.state is VmState.RUNNING else unprotected.PAUSED
