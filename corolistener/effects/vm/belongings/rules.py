"""Keeps a VM's rules from `vm set` through a revert, and through a definition that says nothing about them."""

from dataclasses import dataclass

from corolistener.ids import VmName

OVERTAKES_S = 3.0
"""A read can show the reverted definition this long before libvirt's first event about the revert arrives."""


@dataclass(slots=True)
class Known:
    """The last metadata element with a VM's rules, and the one before it."""

    uuid: str
    element: str
    former: str = ""
    changed_at: float = float("-inf")
    reverted: bool = False
    """True from an event about a revert until the definition has `element` again, however long the revert takes."""


class RuleMemory:
    """Remembers the rules of the VMs whose definition on this node is the newest."""

    def __init__(self) -> None:
        self._known: dict[VmName, Known] = {}

    def has_entry_for(self, name: VmName) -> bool:
        return name in self._known

    def forget_vm(self, name: VmName) -> None:
        self._known.pop(name, None)

    def on_snapshot_revert(self, name: VmName, now: float) -> None:
        """Take note that libvirt reverts the VM to a snapshot."""
        if (known := self._known.get(name)) is None:
            return
        overtaken = known.former and now < known.changed_at + OVERTAKES_S
        self._known[name] = Known(known.uuid, known.former if overtaken else known.element, reverted=True)

    def on_set_by_operator(self, name: VmName) -> None:
        """Take note of `vm set`: the next rules count, whatever has happened before."""
        if (known := self._known.get(name)) is not None:
            self._known[name] = Known(known.uuid, "")

    def record_and_find_lost_rules(self, name: VmName, uuid: str, element: str, now: float) -> str:
        """Take note of the element in the VM's definition, which may be ''. Return the element that it must get, or ''."""
        known = self._known.get(name)
        if known is None or known.uuid != uuid:
            self._known[name] = Known(uuid, element)
        elif element != known.element:
            if known.element and (known.reverted or not element):
                return known.element
            self._known[name] = Known(uuid, element, former=known.element, changed_at=now)
        return ""

    def end_revert_if_restored(self, name: VmName, element: str) -> None:
        """Take note of a definition that was read after the last event. If it has the rules, a revert is over."""
        known = self._known.get(name)
        if known is not None and known.reverted and element == known.element:
            known.reverted = False
