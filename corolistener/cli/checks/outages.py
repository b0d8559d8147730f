"""States which outages the VMs survive, and how long the failover of a dead node takes (docs/fencing.md#timers)."""

from collections.abc import Iterator

from corolistener.answers.vms import Endurance
from corolistener.cli.checks.findings import NOTE, OK, Finding, Found
from corolistener.core.fencing import endurance, kinds
from corolistener.core.model.config import ProofKind, Timing, VmConfig
from corolistener.core.model.rows import NO_NODE, Known
from corolistener.effects.vm.settings import kind_of
from corolistener.effects.vm.storages import lasting, unlocked
from corolistener.settings.schema import Settings
from corolistener.text.failover_time import restarted, seconds

TOPIC = "outage"
EXCEPTION = (
    "with watchdogs alone, on a storage with image locks and without a heartbeat disk, a longer outage of the network,"
    " such as the reboot of a switch, boots all VMs: add fence agents or a heartbeat disk"
)
PAIR = (
    "with two_node, an outage that spares the public links looks like the death of the other node, and one node is switched"
    " off: give the ring a link through the public network, or add a quorum device"
)


def findings(found: Found, timing: Timing) -> Iterator[Finding]:
    """Report the figures of the running cluster, or else those that follow from this node's settings."""
    two_node = found.facts is not None and found.facts.two_node and len(found.facts.nodes) == 2
    told = found.status["failover"]["endurance"] if found.status and "failover" in found.status else None
    figures = told or expected(found.settings, timing, two_node)
    yield from (Finding(OK, TOPIC, text if told else f"{text} (by this node's settings)") for text in sentences(figures))
    if figures["network_ms"] is not None and not figures["agents"]:
        yield Finding(NOTE, TOPIC, EXCEPTION)
    if two_node and figures["agents"]:
        yield Finding(NOTE, TOPIC, PAIR)


def expected(settings: Settings, timing: Timing, two_node: bool = False) -> Endurance:
    """Return the figures of a cluster whose nodes all have these settings, and a reliable watchdog unless it is off."""
    fencing, storages = settings.fencing, settings.vms.shared_storage
    watchdog_ms = 0 if fencing.watchdog == "off" else fencing.watchdog_timeout_ms
    means = endurance.Means(
        timing,
        Known(NO_NODE, "", timing.lease_ms, timing.grace_ms, watchdog_ms),
        kinds.accepted(VmConfig(proofs=fencing.proofs), weak=""),
        exclusive=not two_node,
        agent=bool(settings.agents) and ProofKind.AGENT in fencing.proofs,
        locks=not storages or not unlocked(kind_of(settings.vms.uri), storages, {}).issuperset(storages),
        heartbeat=settings.disk.device is not None,
    )
    lock_ms = max((ms for _, ms in lasting(kind_of(settings.vms.uri), storages, {})), default=0)
    return endurance.of([means], lock_ms, settings.vms.release_locks)


def sentences(figures: Endurance) -> list[str]:
    """Return the figures for operators."""
    network, both = _length(figures["network_ms"]), _length(figures["with_storage_ms"])
    return [
        f"VMs keep their memory through an outage of the network {network}, and of network and storage together {both}",
        f"the VMs of a dead node are restarted {restarted(figures)}",
    ]


def _length(ms: int | None) -> str:
    return "of any length" if ms is None else f"of up to {seconds(ms)}"
