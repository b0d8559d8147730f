"""What a VM's definition needs from a node, besides capacity and shared storage.

A need is a text: a kind, a space and a name, for example `bridge vmbr0`. The node that has the VM reads the needs from the
definition and reports them in `Vm.later`. So every node knows the needs of all VMs in the ledger, and reports those that it
lacks (`Capacity.lacks`) before a VM needs them. An older node reports nothing: then it lacks nothing that is known."""

import json
from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache

from corolistener.core.model.later import Later
from corolistener.core.model.vm import Vm
from corolistener.ids import VmName

KEY = "needs"
"""The name in `Vm.later`."""
CPU_KEY = "cpu"
"""The name in `Vm.later` for the CPU that the running instance has got. Only a live migration needs that CPU: with libvirt's
`host-model`, a start takes what the node has."""
OWN = "its"
"""The kind of things that only the VM's own node has: `its firmware variables`. A live migration takes them along."""
NEEDS_MOST, LENGTH_MOST = 96, 256
"""Maximum number of needs of a VM, and the maximum length of one in characters. Others are ignored: a start may then fail."""
LACKS_MOST = 256
"""Maximum number of needs that a node reports as lacking. If there are more, it reports only their kinds."""


def stored(needs: Iterable[str], cpu: str = "") -> Later:
    """Return `Vm.later` with these needs. `cpu`: the instance's CPU, as `MODEL -DISABLED +REQUIRED ...`."""
    found = sorted({each for each in needs if len(each) <= LENGTH_MOST})
    return (*([(CPU_KEY, json.dumps([cpu]))] if cpu else []), (KEY, json.dumps(found[:NEEDS_MOST])))


@lru_cache(maxsize=1 << 14)
def _read(later: Later, key: str = KEY) -> frozenset[str]:
    try:
        found = json.loads(dict(later).get(key, "[]"))
    except (ValueError, RecursionError):
        return frozenset()
    return frozenset(each for each in found if isinstance(each, str)) if isinstance(found, list) else frozenset()


def free_name(name: VmName) -> str:
    """Return the need for a name that no other VM on the node has. Every VM has this need; the master finds who lacks it."""
    return f"name {name}"


def needs_of(vm: Vm) -> frozenset[str]:
    """Return the needs of a VM; none if its node has not reported them in a form that this version knows."""
    return _read(vm.later) if vm.later else frozenset()


@lru_cache(maxsize=1 << 10)
def of_cpu(cpu: str) -> frozenset[str]:
    """Return the needs for `MODEL -DISABLED +REQUIRED ...`. Each required feature is a need, so that a refusal can name it."""
    words = cpu.split()
    model = " ".join(("cpu", *(word for word in words if not word.startswith("+"))))
    return frozenset([model, *(f"cpu-feature {word[1:]}" for word in words if word.startswith("+"))] if words else [])


def live_needs(vm: Vm) -> frozenset[str]:
    """Return what only a live migration of the VM needs."""
    return frozenset[str]().union(*map(of_cpu, _read(vm.later, CPU_KEY)))


@lru_cache(maxsize=1 << 14)
def lacking(needs: frozenset[str], lacks: frozenset[str]) -> frozenset[str]:
    """Return those needs that a node does not have if it reports `lacks`. No other node has the things of kind OWN."""
    return frozenset(each for each in needs if each in lacks or _kind(each) in lacks or _kind(each) == OWN)


def bounded(lacks: Iterable[str]) -> frozenset[str]:
    """Return what a node reports as lacking. A kind without a name stands for all needs of this kind."""
    found = frozenset(lacks)
    return found if len(found) <= LACKS_MOST else frozenset(map(_kind, found))


def migrating(vm: Vm, more: frozenset[str] = frozenset()) -> Vm:
    """Return the VM without what a live migration takes along, and with `more` needs."""
    needs = needs_of(vm)
    kept = {each for each in needs if _kind(each) != OWN} | more
    return vm if kept == needs else replace(vm, later=((KEY, json.dumps(sorted(kept))),))


def _kind(need: str) -> str:
    return need.partition(" ")[0]
