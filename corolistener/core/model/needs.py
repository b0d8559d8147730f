"""Needs: the things that a VM's definition needs from a node, besides capacity and shared storage.

A need is a text: a kind, a space and a name, for example `bridge vmbr0`. The node that has the VM reads the needs from the
definition and reports them in `Vm.later`. So every node knows the needs of all VMs in the ledger, and reports those that it
lacks (`Capacity.lacks`) before a VM needs them. An older node reports nothing: it is assumed to lack nothing."""

import json
from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache

from corolistener.core.model.later import Later
from corolistener.core.model.vm import Vm
from corolistener.ids import VmName

KEY = "needs"
"""The key in `Vm.later` under which the needs are stored."""
CPU_KEY = "cpu"
"""The key in `Vm.later` for the CPU of the running instance. This CPU model is required only for a live migration: with
libvirt's `host-model`, a fresh start uses the CPU model of the new node."""
OWN = "its"
"""The kind of need for data that exists only on the VM's current node, such as `its firmware variables`. A live migration
copies this data to the destination."""
NEEDS_MOST, LENGTH_MOST = 96, 256
"""Maximum number of needs of a VM, and maximum length of a need in characters. Further or longer needs are ignored, so a start
of the VM may fail."""
LACKS_MOST = 256
"""Maximum number of needs that a node reports as lacking. If there are more, it reports only their kinds."""


def stored(needs: Iterable[str], cpu: str = "") -> Later:
    """Return `Vm.later` with these needs. `cpu`: the instance's CPU, as `MODEL -DISABLED +REQUIRED ...`."""
    found = sorted({each for each in needs if len(each) <= LENGTH_MOST})
    return (*([(CPU_KEY, json.dumps([cpu]))] if cpu else []), (KEY, json.dumps(found[:NEEDS_MOST])))


def updated(old: Later, reported: Later) -> Later:
    """Return `Vm.later` after a report. Keys of later versions stay, because an older node cannot report them."""
    if not reported or reported == old:
        return old
    unknown = {key: text for key, text in old if key not in (KEY, CPU_KEY)}
    return tuple(sorted((unknown | dict(reported)).items()))


@lru_cache(maxsize=1 << 14)
def _read(later: Later, key: str = KEY) -> frozenset[str]:
    try:
        found = json.loads(dict(later).get(key, "[]"))
    except (ValueError, RecursionError):
        return frozenset()
    return frozenset(each for each in found if isinstance(each, str)) if isinstance(found, list) else frozenset()


def free_name(name: VmName) -> str:
    """Return the need "no other VM on the node has this name". Every VM has this need; the master checks it per node."""
    return f"name {name}"


def needs_of(vm: Vm) -> frozenset[str]:
    """Return the needs of a VM. The set is empty if the VM's node reported no needs in a format that this version reads."""
    return _read(vm.later) if vm.later else frozenset()


@lru_cache(maxsize=1 << 10)
def of_cpu(cpu: str) -> frozenset[str]:
    """Convert a CPU description (`MODEL -DISABLED +REQUIRED ...`) to needs.

    Each required feature is a separate need, so that an error message can name the missing feature.
    """
    words = cpu.split()
    model = " ".join(("cpu", *(word for word in words if not word.startswith("+"))))
    return frozenset([model, *(f"cpu-feature {word[1:]}" for word in words if word.startswith("+"))] if words else [])


def live_needs(vm: Vm) -> frozenset[str]:
    """Return the needs that apply only to a live migration of the VM."""
    return frozenset[str]().union(*map(of_cpu, _read(vm.later, CPU_KEY)))


@lru_cache(maxsize=1 << 14)
def lacking(needs: frozenset[str], lacks: frozenset[str]) -> frozenset[str]:
    """Return the `needs` that are not met by a node that reports `lacks`. Needs of kind OWN are always returned, because only
    the VM's current node meets them."""
    return frozenset(each for each in needs if each in lacks or _kind(each) in lacks or _kind(each) == OWN)


def bounded(lacks: Iterable[str]) -> frozenset[str]:
    """Return the unmet needs that a node reports. If there are too many, return only their kinds: a reported kind means that
    the node meets no need of that kind."""
    found = frozenset(lacks)
    return found if len(found) <= LACKS_MOST else frozenset(map(_kind, found))


def migrating(vm: Vm, more: frozenset[str] = frozenset()) -> Vm:
    """Return the VM with its needs for a live migration: without the needs of kind OWN, and with the needs in `more`."""
    needs = needs_of(vm)
    kept = {each for each in needs if _kind(each) != OWN} | more
    return vm if kept == needs else replace(vm, later=updated(vm.later, ((KEY, json.dumps(sorted(kept))),)))


def _kind(need: str) -> str:
    return need.partition(" ")[0]
