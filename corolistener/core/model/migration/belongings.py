"""A VM's belongings: what libvirt keeps for it on one host, such as TPM state and the records of snapshots (safety rule 45).

The cluster keeps a copy of them. The core sees only its checksum, because the content is secret.
"""

import json
from dataclasses import dataclass, replace
from functools import lru_cache

from corolistener.core.model.vm import COPY_KEY, Vm
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class Copy:
    """The newest copy that a majority has stored.

    - `node`: the node whose own files are at least as new as the copy. Any other node has only leftovers.
    - `moving`: True if that node may have removed the records from libvirt, for a live migration.
    """

    sha256: str
    node: NodeId
    moving: bool = False


@dataclass(frozen=True, slots=True)
class CopyOffer:
    """The VM's node asks the master to record a copy. The offer is void if the row has another `generation` or `to`."""

    uuid: str
    generation: int
    to: NodeId
    copy: Copy


@dataclass(frozen=True, slots=True)
class Copies:
    """The part of a member's inventory about copies.

    - `stored`: the checksums of offered copies that the member has on its disk.
    - `lacking`: the checksums of copies that the member has failed to fetch.
    - `unsaved`: the member's stopped VMs whose last state is not in the ledger yet.
    - `failed`: the member's VMs whose state cannot be copied, each with the reason.
    """

    offers: tuple[CopyOffer, ...] = ()
    stored: tuple[str, ...] = ()
    lacking: tuple[str, ...] = ()
    unsaved: tuple[VmName, ...] = ()
    failed: tuple[tuple[VmName, str], ...] = ()


def copy_of(vm: Vm) -> Copy | None:
    """Return the copy that the VM's row names, or None."""
    text = dict(vm.later).get(COPY_KEY)
    return _read(text) if text else None


@lru_cache(maxsize=1 << 12)
def _read(text: str) -> Copy | None:
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        return None
    match found:
        case [str(sha256), int(node), bool(moving), *_]:
            return Copy(sha256, NodeId(node), moving)
        case _:
            return None


def with_copy(vm: Vm, copy: Copy | None) -> Vm:
    """Return the VM with this copy, or without any."""
    later = [pair for pair in vm.later if pair[0] != COPY_KEY]
    if copy is not None:
        later.append((COPY_KEY, json.dumps([copy.sha256, copy.node, copy.moving])))
    return replace(vm, later=tuple(sorted(later)))


def are_elsewhere(vm: Vm, node: NodeId) -> bool:
    """Return whether the VM has a copy, and `node` is not known to have put it in place."""
    copy = copy_of(vm)
    return copy is not None and copy.node != node
