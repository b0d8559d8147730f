"""Drift: how a node's VMs have departed from the ledger while no daemon could record that (safety rule 51)."""

import binascii
from dataclasses import dataclass

TAG_MASK = (1 << 21) - 1
"""A tag takes three bytes of a beat. A VM that shares its tag with a changed VM of its node counts as changed too."""
TAGS_MOST = 64


def vm_name_tag(name: str) -> int:
    """Return the short form of a VM's name."""
    return binascii.crc32(name.encode(errors="replace")) & TAG_MASK


@dataclass(frozen=True, slots=True)
class Drift:
    """The VMs of one node, as tags.

    - `changed`: their definition, disks, belongings or saved memory differ from what the ledger has.
    - `astray`: those of them whose instance has other disks than even the node's own definition.
    - `stopped`: they should run and do not, or they have changed and have no instance.
    - `unknown`: any VM may have changed.
    """

    changed: frozenset[int] = frozenset()
    astray: frozenset[int] = frozenset()
    stopped: frozenset[int] = frozenset()
    unknown: bool = False

    def limited_to(self, most: int = TAGS_MOST) -> "Drift":
        """Return the drift with at most this number of tags in each set. No change gets lost."""
        changed, astray, stopped = (frozenset(sorted(tags)[:most]) for tags in (self.changed, self.astray, self.stopped))
        return Drift(changed, astray, stopped, self.unknown or changed != self.changed)

    def still_unrecorded(self, found: "Drift") -> "Drift":
        """Return the changes that a daemon has not recorded since its return. `found`: how the VMs differ now."""
        if found.unknown:
            return Drift(self.changed, self.astray)
        return Drift(self.changed & found.changed, self.astray & found.astray)


NO_DRIFT = Drift()
UNKNOWN_DRIFT = Drift(unknown=True)
