"""States which outages the VMs survive, and how long the failover of a dead node takes (docs/guide/fencing.md#timers)."""

from collections.abc import Iterator
from dataclasses import replace

from corolistener.answers.vms import Endurance
from corolistener.cli.checks.findings import NOTE, OK, Finding, Found
from corolistener.core.fencing import endurance, kinds, offers
from corolistener.core.model import overlap
from corolistener.core.model.config import UNTIL_BOOT, ProofKind, Timing, VmConfig
from corolistener.core.model.rows import NO_NODE, Known
from corolistener.effects.fencing.watchdog_device import would_use_ipmi
from corolistener.effects.vm.settings import QEMU, hypervisor_kind_of
from corolistener.effects.vm.storages import POOL, lock_lifetimes_ms, storages_without_locks
from corolistener.host.nfs.mounts import are_isolatable_on_one_server, is_isolatable
from corolistener.settings.schema import Settings, Vms
from corolistener.text.failover_time import describe_restart_time, format_seconds

TOPIC = "outage"
ISOLATION_WATCHDOG_MS = 7000
GAIN = (
    "with isolation, the VMs of a dead node restart after about 15 s, and no outage of the switch resets a node, if the NFS"
    " server suits it (FreeBSD and TrueNAS CORE do not):"
    f" `corolistener settings set fencing.isolation_watchdog_ms={ISOLATION_WATCHDOG_MS}`"
)
COURTESY = "it keeps the locks of a silent client beyond its lock timeout, as Linux does since 5.19"
JOB = "while libvirt cannot suspend a VM, as during an internal snapshot"
EXCEPTION = (
    "with watchdogs alone, on a storage with image locks and without a heartbeat disk, a longer outage of the network,"
    " such as the reboot of a switch, boots all VMs: add fence agents or a heartbeat disk"
)
PAIR = (
    "with two_node, an outage that spares the public links looks like the death of the other node, and one node is switched"
    " off: give the ring a link through the public network, or add a quorum device"
)


def endurance_findings(found: Found, timing: Timing) -> Iterator[Finding]:
    """Report the figures of the running cluster, or else those that follow from this node's settings."""
    pair = found.facts is not None and len(found.facts.nodes) == 2
    two_node = pair and found.facts is not None and found.facts.two_node
    qnetd = found.facts is not None and found.facts.qdevice and not found.facts.arbiter
    told = found.status["failover"]["endurance"] if found.status and "failover" in found.status else None
    slow = found.status and "isolation" in found.status and found.status["isolation"]["state"] == "slow"
    figures = told or predict_endurance(found.settings, timing, two_node, able=not slow, qnetd=qnetd, pair=pair)
    for text in describe_endurance(figures, found.settings):
        yield Finding(OK, TOPIC, text if told else f"{text} (by this node's settings)")
    if figures["network_ms"] is not None and not figures["agents"]:
        yield Finding(NOTE, TOPIC, EXCEPTION)
    if two_node and figures["agents"]:
        yield Finding(NOTE, TOPIC, PAIR)
    yield from _isolation_notes(found)


def _isolation_notes(found: Found) -> Iterator[Finding]:
    settings = found.settings
    if settings.fencing.isolation_watchdog_ms is None:
        if could_isolate(settings.vms):
            yield Finding(NOTE, TOPIC, GAIN)
    elif found.status and "isolation" in found.status and found.status["isolation"]["state"] == "slow":
        usual = format_seconds(settings.fencing.watchdog_timeout_ms)
        yield Finding(NOTE, TOPIC, f"this node's watchdog keeps its timeout of {usual}: {found.status['isolation']['why']}")


def effective_watchdog_ms(found: Found) -> int:
    """Return the setting for the watchdog's timeout that is in force on this node."""
    fencing = found.settings.fencing
    ready = found.status and "isolation" in found.status and found.status["isolation"]["state"] == "ready"
    if ready and fencing.isolation_watchdog_ms is not None:
        return min(fencing.isolation_watchdog_ms, fencing.watchdog_timeout_ms)
    return fencing.watchdog_timeout_ms


def could_isolate(vms: Vms) -> bool:
    """Return whether the hypervisor and one of the storages suit an isolation. The server is not asked."""
    return bool(vms.uri) and hypervisor_kind_of(vms.uri) is QEMU and any(_isolation_suitability(vms))


def _isolation_suitability(vms: Vms) -> Iterator[bool]:
    return (vms.is_mirror_storage(each) or is_isolatable(each) for each in vms.shared_storage)


def predict_announcement(settings: Settings, timing: Timing, watchdog_ms: int) -> Known:
    """Return the timeouts that a daemon would announce on this machine."""
    feeds_slowly = would_use_ipmi(settings.fencing.watchdog_device, settings.fencing.watchdog_module)
    later = (overlap.FIELD,) if overlap.is_allowed(timing, feeds_slowly) else ()
    return Known(NO_NODE, "", timing.lease_ms, timing.grace_ms, watchdog_ms, later=later)


def predict_endurance(
    settings: Settings, timing: Timing, two_node: bool = False, able: bool = True, qnetd: bool = False, pair: bool = False
) -> Endurance:
    """Return the figures of a cluster whose nodes all have these settings, and a reliable watchdog unless it is off.

    `able`: False if something is known to prevent an isolation.
    `qnetd`: True if corosync-qnetd breaks ties. The nodes then keep the usual timeout.
    `pair`: True if the cluster has two nodes, so that the survivor is a half.
    """
    fencing = settings.fencing
    storages = settings.vms.shared_storage
    watchdog_ms = 0 if fencing.watchdog == "off" else fencing.watchdog_timeout_ms
    short_ms = fencing.isolation_watchdog_ms or 0
    isolates = able and bool(short_ms) and could_isolate(settings.vms) and all(_isolation_suitability(settings.vms))
    fast = isolates and settings.disk.device is not None and not qnetd
    if fast:
        watchdog_ms = min(watchdog_ms, short_ms)
    without_locks = storages_without_locks(hypervisor_kind_of(settings.vms.uri), storages, {}, settings.vms.has_mirrors())
    known = predict_announcement(settings, timing, watchdog_ms)
    means = endurance.Means(
        timing,
        replace(known, later=(*offers.build_offer_fields(isolates, ()), *known.later)),
        kinds.valid_proof_kinds(VmConfig(proofs=fencing.proofs), weak=""),
        exclusive=not two_node,
        agent=bool(settings.agents) and ProofKind.AGENT in fencing.proofs,
        locks=not storages or not without_locks.issuperset(storages),
        heartbeat=settings.disk.device is not None,
        half=pair,
    )
    lock_ms = max((ms for _, ms in lock_lifetimes_ms(hypervisor_kind_of(settings.vms.uri), storages, {})), default=0)
    reports = fast and are_isolatable_on_one_server([settings.disk.device or "", *storages])
    return endurance.cluster_endurance([means], lock_ms, settings.vms.release_locks, reports)


def describe_endurance(figures: Endurance, settings: Settings) -> list[str]:
    """Return the figures for operators."""
    network = _format_outage_length(figures["network_ms"])
    both = _format_outage_length(figures["with_storage_ms"])
    lease_ms = _shortest_nfs_lease_ms(figures, settings)
    if lease_ms and figures["with_storage_ms"] is None:
        both = "for as long as the NFS server keeps their locks"
    lines = [f"VMs keep their memory through an outage of the network {network}, and of network and storage together {both}"]
    if (job_ms := figures.get("unsuspended_ms")) is not None:
        lines.append(f"{JOB}, an outage of the network of more than {format_seconds(job_ms)} may reset its host")
    if lease_ms:
        limit = format_seconds(lease_ms // 2)  # TCP doubles its pauses, so the silence may be twice the outage
        lines.append(f"guests may get I/O errors if their NFS server is cut off for more than {limit}, unless {COURTESY}")
    lines.append(f"the VMs of a dead node fail over {describe_restart_time(figures)}")
    return lines


def _shortest_nfs_lease_ms(figures: Endurance, settings: Settings) -> int:
    """Return the shortest lease of the NFSv4 servers; 0 without one. Only the daemon knows the paths of pools."""
    storages = settings.vms.shared_storage
    paths = [each for each in storages if each.startswith("/")]
    leases = [ms for _, ms in lock_lifetimes_ms(hypervisor_kind_of(settings.vms.uri), paths, {}) if ms != UNTIL_BOOT]
    if figures["lock_ms"] and any(each.startswith(POOL) for each in storages):
        leases.append(figures["lock_ms"])
    return min(leases, default=0)


def _format_outage_length(ms: int | None) -> str:
    return "of any length" if ms is None else f"of up to {format_seconds(ms)}"
