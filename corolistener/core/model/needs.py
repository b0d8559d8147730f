"""A VM's needs are the things that a node must provide for the VM, besides capacity and shared storage.

A need is a string of the form `KIND NAME`, for example `bridge vmbr0`. The node that has the VM reads the needs from the
definition and reports them in `Vm.later`. So every node knows the needs of all VMs in the ledger. Each node reports in advance
which needs it cannot meet (`Capacity.lacks`), and which set of needs it has examined (`Health.examined`). An older daemon may
send neither, and is assumed to meet all needs.

Each node also gives each definition a trial start (effects/vm/trial). It reports the failures (`Capacity.refused`), and which
definitions it has tried (`Health.tried`).
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import lru_cache

from corolistener.core.model import preferences
from corolistener.core.model.later import Later
from corolistener.core.model.vm import COPY_KEY, Refused, Vm
from corolistener.ids import NeedsId, VmName

KEY = "needs"
"""The key in `Vm.later` under which the needs are stored."""
CPU_KEY = "cpu"
"""The key in `Vm.later` for the CPU of the running instance. This CPU model is required only for a live migration: with
libvirt's `host-model`, a fresh start uses the CPU model of the new node."""
LOSES_KEY = "loses"
"""The key in `Vm.later` for what the VM may lose on another node, and runs without: `medium PATH` and `console ADDRESS`.
It has DRIFTED after `vm start --force`, so that the master does not tie the VM again before it has left its node."""
MEDIUM, CONSOLE = "medium ", "console "
OWN = "its"
"""The kind of need for data that exists only on the VM's current node, such as `its firmware variables`. A live migration
copies this data to the destination.
"""
LOCAL_DISK, SAVED, NEWEST, LAST_DISKS = "its local disk", "its saved memory", "its newest definition", "its last disks"
"""How some needs of kind OWN begin. LAST_DISKS: the VM's instance had other disks than its definition, so not even the VM's own
node starts the VM (safety rule 15)."""
DRIFTED = "its changes during the hold"
UNWATCHED = "its possible changes during the hold (a keeper could not check)"
ASTRAY = f"{LAST_DISKS} (it was changed during a hold)"
ENDED_ASTRAY = f"{LAST_DISKS} (it was changed during an earlier hold)"
"""Replaces ASTRAY when the node is back without the instance. The drift of a later hold says nothing about that."""
OF_HOLDS = frozenset({DRIFTED, UNWATCHED, ASTRAY, ENDED_ASTRAY})
"""The master adds these needs, and a report of the VM's node ends them (safety rule 51). Those that begin with LAST_DISKS
need the report of an instance, or of a definition with other disks."""
VARIABLES = "its firmware variables"
TPM_STATE = "its TPM state"
STATE = (VARIABLES, TPM_STATE)
COPY = "corolistener 0.4.0 or later"
"""The VM's node adds this need while its copies are current. The needs in STATE then do not count. They stay in the row,
so that an earlier release never starts the VM elsewhere. A report of an earlier release drops COPY, and ties the VM again."""
VOLUME = "volume "
"""How the need for a volume begins. Only with `[vms] activation` does a VM have such needs (core/vms/activation)."""
MIRROR = "mirror "
"""How the need for a current copy of a mirror begins. No node examines it: core/mirrors/knowledge has the answer."""
NEEDS_MOST, LENGTH_MOST = 96, 256
"""Limits for a VM's needs (what it requires from a node): their number, and the length of each in characters. Needs beyond
these limits are ignored, so the VM may be placed on a node where it cannot start.
"""
LACKS_MOST = 256
"""Maximum number of unmet VM requirements that a node reports. Above this limit, the node reports only their kinds."""
REASONS_MOST = 64
REFUSED_MOST = 2048
"""Limits for a node's report of failed trial starts. Further reasons are replaced by OTHER_REASON; further VMs are omitted."""
OTHER_REASON = "see libvirt's log on that node"


def stored(needs: Iterable[str], cpu: str = "", loses: Iterable[str] = ()) -> Later:
    """Encode a VM's requirements (`needs`) for `Vm.later`. `cpu`: the instance's CPU, as `MODEL -DISABLED +REQUIRED ...`."""
    cut = {each[:LENGTH_MOST] if _kind(each) == OWN else each for each in needs}  # these protect data: never ignore them
    found = sorted((each for each in cut if len(each) <= LENGTH_MOST), key=lambda each: (not _protects_data(each), each))
    kept = [each for place, each in enumerate(found) if place < NEEDS_MOST or each.startswith(MIRROR)]
    optional = {CPU_KEY: [cpu] if cpu else [], LOSES_KEY: sorted({each[:LENGTH_MOST] for each in loses})[:NEEDS_MOST]}
    return (*((key, json.dumps(each)) for key, each in optional.items() if each), (KEY, json.dumps(sorted(kept))))


def _protects_data(need: str) -> bool:
    return _kind(need) == OWN or need.startswith(MIRROR)


def updated(old: Later, reported: Later) -> Later:
    """Return `Vm.later`, updated from a report. Unknown keys are kept, because a report from an older daemon omits them."""
    if not reported:
        return _attended(old)
    if reported == old:
        return old
    unknown = {key: text for key, text in old if key not in (KEY, CPU_KEY, LOSES_KEY, preferences.KEY)}
    told = {key: text for key, text in reported if key != COPY_KEY}
    return tuple(sorted((unknown | told).items()))


def attended(vm: Vm) -> Vm:
    """Return the VM without what a hold has added to its row."""
    return replace(vm, later=_attended(vm.later))


def _attended(later: Later) -> Later:
    fields = dict(later)
    for key in fields.keys() & {KEY, LOSES_KEY}:
        listed = _read(fields[key])
        if listed & OF_HOLDS:
            fields[key] = json.dumps(sorted(listed - OF_HOLDS))
    return tuple(fields.items())


def has_drifted(vm: Vm) -> bool:
    """Return whether a held node may have outdated the VM's row."""
    return not OF_HOLDS.isdisjoint(needs_of(vm))


def of_holds(vm: Vm) -> frozenset[str]:
    """Return what a hold has added to the VM's row, even if `vm start --force` has overruled it."""
    return OF_HOLDS.intersection((*needs_of(vm), *loses(vm)))


def losing(vm: Vm, what: str) -> Vm:
    """Return the VM with one more thing that it may lose."""
    fields = dict(vm.later)
    fields[LOSES_KEY] = json.dumps(sorted({*loses(vm), what}))
    return replace(vm, later=tuple(sorted(fields.items())))


@lru_cache(maxsize=1 << 14)
def _read(text: str) -> frozenset[str]:
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        return frozenset()
    return frozenset(each for each in found if isinstance(each, str)) if isinstance(found, list) else frozenset()


def free_name(name: VmName) -> str:
    """Return the requirement that no other VM on the node has this name. The master checks this for every VM and node."""
    return f"name {name}"


def needs_of(vm: Vm) -> frozenset[str]:
    """Return what a VM requires from a node. The set is empty if nothing was reported, or if the format is unknown."""
    return _counting(_listed(vm)) if vm.later else frozenset()


def _listed(vm: Vm) -> frozenset[str]:
    return _read(dict(vm.later).get(KEY, "[]"))


@lru_cache(maxsize=1 << 14)
def _counting(needs: frozenset[str]) -> frozenset[str]:
    return needs.difference(STATE) if COPY in needs else needs


def with_state(vm: Vm, copied: bool, why: str) -> Vm:
    """Return the VM with COPY if its state is `copied`. Otherwise its needs in STATE get the reason, if there is one."""
    listed = _listed(vm)
    state = listed.intersection(STATE)
    if not state:
        return vm
    if copied:
        return _needing(vm, listed | {COPY})
    explained = {f"{each} (not copied: {why})" for each in state} if why else state
    return _needing(vm, (listed - state - {COPY}) | explained)


def state_of(vm: Vm) -> list[str]:
    """Return the needs in STATE that the VM has, whether they count or not."""
    return [each for each in STATE if _beginning(_listed(vm), each)]


def loses(vm: Vm) -> list[str]:
    """Return what the VM may lose on another node, sorted."""
    return sorted(_read(dict(vm.later).get(LOSES_KEY, "[]")))


def of_all(vms: Iterable[Vm]) -> frozenset[str]:
    """Return the needs that every node examines, for a start or a live migration of these VMs."""
    return frozenset[str]().union(*{each(vm) for vm in vms for each in (needs_of, live_needs)})


def id_of(needs: frozenset[str]) -> NeedsId:
    """Return the checksum of a set of needs."""
    return NeedsId(hashlib.sha256(json.dumps(sorted(needs)).encode()).hexdigest()[:16])


def id_of_definitions(vms: Iterable[Vm]) -> NeedsId:
    """Return the checksum of the definitions that every node tries."""
    return id_of(frozenset(vm.definition for vm in vms))


def by_reason(whys: Mapping[VmName, str]) -> Refused:
    """Return this node's report of failed trial starts."""
    names: dict[str, set[VmName]] = {}
    for name in sorted(whys)[:REFUSED_MOST]:
        why = whys[name][:LENGTH_MOST]
        if why not in names and len(names) >= REASONS_MOST:
            why = OTHER_REASON
        names.setdefault(why, set()).add(name)
    return tuple((why, frozenset(names[why])) for why in sorted(names))


def own(vm: Vm, beginning: str = OWN + " ") -> tuple[str, ...]:
    """Return the VM's needs of kind OWN, sorted. `beginning` selects some of them, for example LOCAL_DISK."""
    return _beginning(needs_of(vm), beginning) if vm.later else ()


@lru_cache(maxsize=1 << 14)
def _beginning(needs: frozenset[str], beginning: str) -> tuple[str, ...]:
    return tuple(sorted(each for each in needs if each.startswith(beginning)))


def volumes_of(vm: Vm) -> frozenset[str]:
    """Return the paths of the volumes that must be active on the VM's node, and on no other node."""
    return _subjects(needs_of(vm), VOLUME)


def mirrors_of(vm: Vm) -> frozenset[str]:
    """Return the names of the VM's mirrors."""
    return _subjects(needs_of(vm), MIRROR)


@lru_cache(maxsize=1 << 14)
def _subjects(needs: frozenset[str], beginning: str) -> frozenset[str]:
    return frozenset(each.removeprefix(beginning) for each in needs if each.startswith(beginning))


def extended(vm: Vm, more: Collection[str]) -> Vm:
    """Return the VM with additional needs."""
    return _needing(vm, _listed(vm).union(more)) if more else vm


def without(vm: Vm, needs: Iterable[str]) -> Vm:
    """Return the VM without these needs."""
    return _needing(vm, _listed(vm).difference(needs))


def _needing(vm: Vm, needs: Iterable[str]) -> Vm:
    return replace(vm, later=tuple(sorted((dict(vm.later) | {KEY: json.dumps(sorted(needs))}).items())))


@lru_cache(maxsize=1 << 10)
def of_cpu(cpu: str) -> frozenset[str]:
    """Convert a CPU description (`MODEL -DISABLED +REQUIRED ...`) to requirements for a node.

    Each required feature is a separate requirement, so that an error message can name the missing feature.
    """
    words = cpu.split()
    model = " ".join(("cpu", *(word for word in words if not word.startswith("+"))))
    return frozenset([model, *(f"cpu-feature {word[1:]}" for word in words if word.startswith("+"))] if words else [])


def live_needs(vm: Vm) -> frozenset[str]:
    """Return the additional requirements that the destination of a live migration must meet."""
    return _of_cpus(dict(vm.later).get(CPU_KEY, "[]"))


@lru_cache(maxsize=1 << 10)
def _of_cpus(text: str) -> frozenset[str]:
    return frozenset[str]().union(*map(of_cpu, _read(text)))


@lru_cache(maxsize=1 << 14)
def lacking(needs: frozenset[str], lacks: frozenset[str]) -> frozenset[str]:
    """Return the VM requirements (`needs`) that a node does not meet. `lacks` is the node's report of what it lacks. Needs of
    kind OWN are always returned, because only the VM's current node meets them.
    """
    return frozenset(each for each in needs if each in lacks or _kind(each) in lacks or _kind(each) == OWN)


def bounded(lacks: Iterable[str]) -> frozenset[str]:
    """Return the unmet VM requirements (needs) for this node's report.

    If there are too many, return only their kinds. The node is then assumed to meet no requirement of those kinds.
    """
    found = frozenset(lacks)
    return found if len(found) <= LACKS_MOST else frozenset(map(_kind, found))


def migrating(vm: Vm, more: frozenset[str] = frozenset()) -> Vm:
    """Return a copy of the VM for planning a live migration. Requirements of kind OWN are removed, and `more` is added."""
    needs = needs_of(vm)
    kept = {each for each in needs if _kind(each) != OWN and each != COPY} | more
    return vm if kept == needs else _needing(replace(vm, later=tuple(each for each in vm.later if each[0] != CPU_KEY)), kept)


def _kind(need: str) -> str:
    return need.partition(" ")[0]
