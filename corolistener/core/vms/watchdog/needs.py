"""Is the watchdog idle, fed or starved, and why? The decision and `status` ask this table (watchdog.md#feed-or-starve).

The invariant: when the deadline of the other nodes is over, this host runs and writes nothing that they may take.
The rooms keep the facts, and `feeding.gather_host_facts` gathers them. The first match decides.
The values of the enums are keys of `status`.
"""

from dataclasses import dataclass, replace
from enum import Enum


class Idle(Enum):
    """Why there is no device to feed."""

    ABSENT = "absent"
    CLOSED = "closed"


class Feed(Enum):
    """Why the host may live on."""

    DISARMED = "disarmed"
    FOUNDING = "founding"
    LEASE = "lease"
    HOLD = "hold"
    NO_PROOF = "no-proof"
    HARMLESS = "harmless"


class Starve(Enum):
    """Why the host must be reset."""

    DRILL = "drill"
    ISOLATION = "isolation"
    XAPI = "xapi"
    SERVICE = "service"
    POISON = "poison"
    VMS = "vms"


WatchdogNeed = Idle | Feed | Starve


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFacts:
    """What decides about the life of this host.

    - `present`: the node has a watchdog. `closed`: the leaving daemon has given it up.
    - `drilled`: a drill tests the reset.
    - `isolation_resets`: isolated VMs may have run elsewhere, and only a reset discards their pending writes.
    - `disarmed`: the node has stood down after `disarm`.
    - `xapi_fences`: in xapi mode, the host must fence itself, or is bound to its pool without a lease.
    - `founding`: no other node can rely on this watchdog yet (safety rule 13).
    - `service_overruns`: the service may run without a lease.
    - `poison_overdue`: the node has promised to give its VMs up, and has not done so in time.
    - `leased`: the node has a lease and is admitted.
    - `holds`: the keepers have prolonged its last lease for the VMs that run (safety rule 49).
    - `guards_vms`: other nodes may start its VMs after a timeout (safety rule 43).
    - `harmless`: no VM that they may start can execute or write here.
    """

    present: bool
    closed: bool
    drilled: bool
    isolation_resets: bool
    disarmed: bool
    xapi_fences: bool
    founding: bool
    service_overruns: bool
    poison_overdue: bool
    leased: bool
    holds: bool
    guards_vms: bool
    harmless: bool


def watchdog_need(host: HostFacts) -> WatchdogNeed:
    """Return what the watchdog needs."""
    if not host.present:
        return Idle.ABSENT
    if host.closed:
        return Idle.CLOSED
    return _need_by_host_state(host) or _need_by_vm_state(host)


def starves_for_vms(host: HostFacts) -> bool:
    """Return whether the VMs alone starve the watchdog. An earlier reason may pass, as when the service stops at last."""
    only_vms = replace(
        host,
        drilled=False,
        isolation_resets=False,
        xapi_fences=False,
        service_overruns=False,
        poison_overdue=False,
    )
    return watchdog_need(only_vms) is Starve.VMS


def _need_by_host_state(host: HostFacts) -> Feed | Starve | None:
    if host.drilled:
        return Starve.DRILL
    if host.isolation_resets:
        return Starve.ISOLATION
    if host.disarmed:
        return Feed.DISARMED  # a device that cannot be stopped must be fed
    if host.xapi_fences:
        return Starve.XAPI
    if host.founding:
        return Feed.FOUNDING
    if host.service_overruns:
        return Starve.SERVICE
    if host.poison_overdue:
        return Starve.POISON
    return None


def _need_by_vm_state(host: HostFacts) -> Feed | Starve:
    if host.leased:
        return Feed.LEASE
    if host.holds:
        return Feed.HOLD
    if not host.guards_vms:
        return Feed.NO_PROOF
    if host.harmless:
        return Feed.HARMLESS
    return Starve.VMS
