"""A guest with its host's own processor is migrated only to a host with the same vendor and all its features.

libvirt compares nothing for such a guest, and the guest can crash at its next use of a missing instruction. A boot is not
restricted. What is unknown forbids nothing: 0.8.0 reports no processor, and an older libvirt has no name for a new feature.

Each difference between two members is a need of the migration, which the target lacks (core/model/needs).
"""

from collections.abc import Collection
from functools import lru_cache

from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.model.vm import Processor, Vm
from corolistener.ids import NodeId


def processors_of_members(s: MirrorsScope) -> frozenset[Processor]:
    capacities = (s.group.peers[node].capacity for node in s.group.present)
    return frozenset(each.processor for each in capacities if each is not None and each.processor is not None)


def needs_of_guest(s: MirrorsScope, vm: Vm, node: NodeId) -> frozenset[str]:
    """Return what the guest has from the processor of its `node`, and another member lacks."""
    home = s.group.peers[node].capacity
    disabled = vm.later.host_cpu
    if disabled is None or home is None or home.processor is None:
        return frozenset()
    lost = (_lost_by_migration(home.processor, target) for target in processors_of_members(s))
    return frozenset[str]().union(*lost).difference(map(_feature_need, disabled))


def unmet_needs(target: Processor | None, sources: Collection[Processor]) -> frozenset[str]:
    """Return what a node lacks for the guests of these processors."""
    if target is None:
        return frozenset()
    return frozenset[str]().union(*(_lost_by_migration(source, target) for source in sources))


@lru_cache(maxsize=1 << 10)
def _lost_by_migration(source: Processor, target: Processor) -> frozenset[str]:
    if source.vendor != target.vendor:
        return frozenset({f"processor by {source.vendor}"})
    return frozenset(map(_feature_need, source.features & target.absent))


def _feature_need(name: str) -> str:
    return f"processor with {name}"
