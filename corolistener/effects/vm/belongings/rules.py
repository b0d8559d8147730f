"""Keeps a VM's rules from `vm set` through a revert, and through a definition that says nothing about them."""

import time
from dataclasses import dataclass

from corolistener.ids import VmName

REVERT_S = 3.0
"""libvirt's event about a revert, and the reading of the reverted definition, come within this time, in either order."""


@dataclass(slots=True)
class Known:
    """The last metadata element with a VM's rules, and the one before it."""

    uuid: str
    element: str
    former: str = ""
    changed_at: float = float("-inf")
    reverted_at: float = float("-inf")


class RuleMemory:
    """Remembers the rules of the VMs whose definition on this node is the newest."""

    def __init__(self) -> None:
        self._known: dict[VmName, Known] = {}

    def knows(self, name: VmName) -> bool:
        return name in self._known

    def forget(self, name: VmName) -> None:
        self._known.pop(name, None)

    def reverted(self, name: VmName) -> None:
        """Take note that libvirt has reverted the VM to a snapshot."""
        if (known := self._known.get(name)) is not None:
            known.reverted_at = time.monotonic()

    def set_by_operator(self, name: VmName) -> None:
        """Take note of `vm set`: the next rules count, whatever has happened before."""
        if (known := self._known.get(name)) is not None:
            self._known[name] = Known(known.uuid, "")

    def lost(self, name: VmName, uuid: str, element: str) -> str:
        """Take note of the element in the VM's definition, which may be ''. Return the element that it must get, or ''."""
        known = self._known.get(name)
        if known is None or known.uuid != uuid:
            self._known[name] = Known(uuid, element)
            return ""
        if not element:
            return known.element
        if element != known.element:
            known.former = known.element
            known.element = element
            known.changed_at = time.monotonic()
        if known.former and abs(known.changed_at - known.reverted_at) < REVERT_S:
            self._known[name] = Known(uuid, known.former)
            return known.former
        return ""
