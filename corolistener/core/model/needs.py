"""A VM's needs are the things that a node must provide for the VM, besides capacity and shared storage.

The node that has the VM reads the needs from the definition and reports them in `Vm.later`. So every node knows the needs of
all VMs in the ledger. Each node reports in advance which needs it cannot meet (`Capacity.lacks`), and which set of needs it has
examined (`Health.examined`). A node that has sent neither is assumed to meet all needs.

Each node also gives each definition a trial start (effects/vm/trial). It reports the failures (`Capacity.refused`), and which
definitions it has tried (`Health.tried`).
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import fields, replace
from functools import lru_cache

from corolistener.core.model import need_texts
from corolistener.core.model.later import has_stored_field, with_fields, with_inherited_fields
from corolistener.core.model.ties import Tie, TieCause, TieKind
from corolistener.core.model.vm import Refused, Vm
from corolistener.core.model.vm_later import NO_LOSSES, NO_NEEDS, Losses, Need, Needs, VmLater
from corolistener.ids import NeedsId, VmName

LOCAL_DISK = TieKind.LOCAL_DISK
SAVED = TieKind.SAVED
NEWEST = TieKind.NEWEST
LAST_DISKS = TieKind.LAST_DISKS
VARIABLES = TieKind.VARIABLES
TPM_STATE = TieKind.TPM_STATE
STATE = (VARIABLES, TPM_STATE)
_COPIED = frozenset(map(Tie, STATE))
"""The ties that a current copy replaces."""
DRIFTED = Tie(TieKind.CHANGES, TieCause.HOLD)
UNWATCHED = Tie(TieKind.CHANGES, TieCause.UNWATCHED)
ASTRAY = Tie(LAST_DISKS, TieCause.HOLD)
ENDED_ASTRAY = Tie(LAST_DISKS, TieCause.EARLIER_HOLD)
"""Replaces ASTRAY when the node is back without the instance. The drift of a later hold says nothing about that."""
OF_HOLDS = frozenset({DRIFTED, UNWATCHED, ASTRAY, ENDED_ASTRAY})
"""The master adds these ties, and a report of the VM's node ends them (safety rule 51). Those of the kind LAST_DISKS
need the report of an instance, or of a definition with other disks."""
_REPORTED = ("needs", "cpu", "host_cpu", "loses", "prefer", "written")
_LASTING = tuple(each.name for each in fields(VmLater) if each.name not in _REPORTED)
"""The fields of `Vm.later` that a row keeps if a report lacks them."""
NEEDS_MOST = 96
LENGTH_MOST = 256
"""Limits for a VM's needs (what it requires from a node): their number, and the length of each in characters. Needs beyond
these limits are ignored, so the VM may be placed on a node where it cannot start.
"""
LACKS_MOST = 256
"""Maximum number of unmet VM requirements that a node reports. Above this limit, the node reports only their kinds."""
REASONS_MOST = 64
REFUSED_MOST = 2048
"""Limits for a node's report of failed trial starts. Further reasons are replaced by OTHER_REASON; further VMs are omitted."""
OTHER_REASON = "see libvirt's log on that node"


def build_vm_later(
    needs: Iterable[Need], cpu: str = "", loses: Losses = NO_LOSSES, host_cpu: frozenset[str] | None = None
) -> VmLater:
    """Return `Vm.later` as a hypervisor reports it, within the limits."""
    lost = sorted({each[:LENGTH_MOST] for each in need_texts.format_losses(loses)})[:NEEDS_MOST]
    return VmLater(
        needs=_within_limits(need_texts.parse_needs(map(need_texts.format_need, needs))),
        cpu=frozenset([cpu] if cpu else []),
        host_cpu=host_cpu,
        loses=need_texts.parse_losses(lost) if lost else None,
    )


def _within_limits(needs: Needs) -> Needs:
    """Return the needs, cut to NEEDS_MOST and LENGTH_MOST. Ties and mirrors protect data, so they come first. A long tie is
    cut, and the number of mirrors has no limit."""
    names = {each for each in need_texts.texts_without_ties(needs) if len(each) <= LENGTH_MOST}
    mirrors = names.intersection(map(need_texts.mirror_need, needs.mirrors))
    ties = {need_texts.format_need(each)[:LENGTH_MOST] for each in needs.ties}
    ranked = sorted(ties | mirrors) + sorted(names - mirrors)
    return need_texts.parse_needs(mirrors.union(ranked[:NEEDS_MOST]))


def updated_from_report(old: VmLater, reported: VmLater) -> VmLater:
    """Return `Vm.later`, updated from a report. Unknown keys are kept, because a report from an older daemon omits them."""
    if not reported:
        return _later_without_hold_ties(old)
    if reported == old:
        return old
    return with_inherited_fields(
        reported, old, [name for name in _LASTING if name == "copy" or not has_stored_field(reported, name)]
    )


def without_hold_ties(vm: Vm) -> Vm:
    """Return the VM without what a hold has added to its row."""
    return replace(vm, later=_later_without_hold_ties(vm.later))


def _later_without_hold_ties(later: VmLater) -> VmLater:
    if later.needs is not None and later.needs.ties & OF_HOLDS:
        later = with_fields(later, needs=later.needs._replace(ties=later.needs.ties - OF_HOLDS))
    if later.loses is not None and later.loses.overruled & OF_HOLDS:
        later = with_fields(later, loses=later.loses._replace(overruled=later.loses.overruled - OF_HOLDS))
    return later


def has_drifted(vm: Vm) -> bool:
    """Return whether a held node may have outdated the VM's row."""
    return not OF_HOLDS.isdisjoint(_stored_needs(vm).ties)


def hold_ties_of(vm: Vm) -> frozenset[Tie]:
    """Return what a hold has added to the VM's row, even if `vm start --force` has overruled it."""
    return OF_HOLDS & (_stored_needs(vm).ties | losses_of(vm).overruled)


def losses_of(vm: Vm) -> Losses:
    """Return what the VM may lose on another node."""
    return vm.later.loses or NO_LOSSES


def with_overruled_tie(vm: Vm, tie: Tie) -> Vm:
    """Return the VM with the note that an operator has overruled this tie."""
    before = losses_of(vm)
    return replace(vm, later=with_fields(vm.later, loses=before._replace(overruled=before.overruled | {tie})))


def _stored_needs(vm: Vm) -> Needs:
    return vm.later.needs or NO_NEEDS


def _with_needs(vm: Vm, needs: Needs) -> Vm:
    return replace(vm, later=with_fields(vm.later, needs=needs))


def needs_of(vm: Vm) -> frozenset[Need]:
    """Return what a VM requires from a node. The set is empty if nothing was reported, or if the format is unknown."""
    return _effective_needs(vm.later.needs or NO_NEEDS)


@lru_cache(maxsize=1 << 14)
def _effective_needs(needs: Needs) -> frozenset[Need]:
    return need_texts.texts_without_ties(needs) | _effective_ties(needs)


def _effective_ties(needs: Needs) -> frozenset[Tie]:
    return needs.ties - _COPIED if needs.copied else needs.ties


def ties_of(vm: Vm, kind: TieKind | None = None) -> tuple[Tie, ...]:
    """Return the VM's ties that count, sorted by their texts. With `kind`, return only the ties of that kind."""
    needs = vm.later.needs
    if needs is None or not needs.ties:
        return ()
    return tuple(sorted((each for each in _effective_ties(needs) if kind in (None, each.kind)), key=need_texts.format_need))


def resources_of(vm: Vm) -> frozenset[str]:
    """Return the names of the bridges, networks, files and other resources that the VM needs."""
    return _stored_needs(vm).resources


def volumes_of(vm: Vm) -> frozenset[str]:
    """Return the paths of the volumes that must be active on the VM's node, and on no other node."""
    return _stored_needs(vm).volumes


def mirrors_of(vm: Vm) -> frozenset[str]:
    """Return the names of the VM's mirrors."""
    return _stored_needs(vm).mirrors


def state_kinds_of(vm: Vm) -> list[TieKind]:
    """Return the kinds in STATE of which the VM has a tie, whether it counts or not."""
    kinds = [each.kind for each in _stored_needs(vm).ties]
    return [each for each in STATE if each in kinds]


def is_state_copied(vm: Vm) -> bool:
    """Return whether the VM's node has reported that the copies of its state are current."""
    return _stored_needs(vm).copied


def with_copy_status(vm: Vm, copied: bool, why: str) -> Vm:
    """Return the VM with whether its state is `copied`. If it is not, the ties get the reason, if there is one."""
    listed = _stored_needs(vm)
    state = listed.ties & _COPIED
    if not state:
        return vm
    ties = listed.ties
    if why and not copied:
        ties = (ties - state) | {Tie(each.kind, TieCause.NOT_COPIED, why) for each in state}
    return _with_needs(vm, listed._replace(ties=ties, copied=copied))


def with_copied_state(vm: Vm, state: Iterable[TieKind]) -> Vm:
    """Return the VM with these kinds of state, whose copy counts as current."""
    listed = _stored_needs(vm)
    return _with_needs(vm, listed._replace(ties=listed.ties.union(map(Tie, state)), copied=True))


def with_volumes(vm: Vm, paths: Collection[str]) -> Vm:
    """Return the VM with additional volumes."""
    listed = _stored_needs(vm)
    return _with_needs(vm, listed._replace(volumes=listed.volumes.union(paths))) if paths else vm


def with_resources(vm: Vm, names: Collection[str]) -> Vm:
    """Return the VM with additional resources."""
    listed = _stored_needs(vm)
    return _with_needs(vm, listed._replace(resources=listed.resources.union(names))) if names else vm


def with_ties(vm: Vm, ties: Collection[Tie]) -> Vm:
    """Return the VM with additional ties."""
    listed = _stored_needs(vm)
    return _with_needs(vm, listed._replace(ties=listed.ties.union(ties))) if ties else vm


def without_ties(vm: Vm, ties: Iterable[Tie]) -> Vm:
    """Return the VM without these ties."""
    listed = _stored_needs(vm)
    return _with_needs(vm, listed._replace(ties=listed.ties.difference(ties)))


def for_live_migration(vm: Vm, more: frozenset[str] = frozenset()) -> Vm:
    """Return a copy of the VM for planning a live migration. It has no ties, and also needs the resources in `more`."""
    listed = _stored_needs(vm)
    needs = Needs(listed.resources | more, listed.volumes, listed.mirrors)
    return vm if needs == listed else replace(vm, later=with_fields(vm.later, needs=needs, cpu=frozenset()))


def live_migration_needs(vm: Vm) -> frozenset[str]:
    """Return the additional resources that the destination of a live migration must have."""
    return _resources_for_cpus(vm.later.cpu)


@lru_cache(maxsize=1 << 10)
def _resources_for_cpus(cpus: frozenset[str]) -> frozenset[str]:
    return frozenset[str]().union(*map(need_texts.resources_for_cpu, cpus))


def all_need_texts(vms: Iterable[Vm]) -> frozenset[str]:
    """Return the texts of the needs that every node examines, for a start or a live migration of these VMs."""
    found = frozenset[Need]().union(*{each(vm) for vm in vms for each in (needs_of, live_migration_needs)})
    return frozenset(map(need_texts.format_need, found))


@lru_cache(maxsize=1 << 14)
def unmet_needs(needs: frozenset[Need], lacks: frozenset[str]) -> frozenset[Need]:
    """Return the needs that a node does not meet. `lacks` is the node's report. No other node than the VM's meets a tie."""
    return frozenset(each for each in needs if isinstance(each, Tie) or each in lacks or need_texts.kind_of(each) in lacks)


def first_unmet_need(needs: frozenset[Need], lacks: frozenset[str]) -> str | None:
    """Return the text of the first need that a node does not meet, or None."""
    missing = unmet_needs(needs, lacks)
    return min(map(need_texts.format_need, missing)) if missing else None


def limit_lacks(lacks: Iterable[str]) -> frozenset[str]:
    """Return the unmet VM requirements (needs) for this node's report.

    If there are too many, return only their kinds. The node is then assumed to meet no requirement of those kinds.
    """
    found = frozenset(lacks)
    return found if len(found) <= LACKS_MOST else frozenset(map(need_texts.kind_of, found))


def checksum_of(needs: frozenset[str]) -> NeedsId:
    """Return the checksum of a set of needs."""
    return NeedsId(hashlib.sha256(json.dumps(sorted(needs)).encode()).hexdigest()[:16])


def checksum_of_definitions(vms: Iterable[Vm]) -> NeedsId:
    """Return the checksum of the definitions that every node tries."""
    return checksum_of(frozenset(vm.definition for vm in vms))


def group_refusals_by_reason(whys: Mapping[VmName, str]) -> Refused:
    """Return this node's report of failed trial starts."""
    names: dict[str, set[VmName]] = {}
    for name in sorted(whys)[:REFUSED_MOST]:
        why = whys[name][:LENGTH_MOST]
        if why not in names and len(names) >= REASONS_MOST:
            why = OTHER_REASON
        names.setdefault(why, set()).add(name)
    return tuple((why, frozenset(names[why])) for why in sorted(names))
