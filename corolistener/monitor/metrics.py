"""The metrics for Prometheus (docs/guide/monitoring.md). A scrape reads only the snapshot, and never waits for the daemon.

A node reports the cluster only while it has a quorum and a lease. So no query must filter out the outdated view of a minority.
No label has the name of a VM or other free text, except the names of the cluster and its nodes.
"""

import asyncio
import random
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from corolistener.answers.history import Incident, Report
from corolistener.answers.status import Status
from corolistener.client import ClientError
from corolistener.diagnosis.rule import RULES
from corolistener.errors import RequestRefused
from corolistener.history.incidents import CRASHED, RING_LINK, STORAGE, UPLINK
from corolistener.history.overview import is_waiting_to_run
from corolistener.monitor.snapshot import POLL_S, Snapshot, Watcher
from corolistener.text import health_text, hold_text, mirror_text, render, vm_text

PREFIX = "corolistener_"
MIB = 1 << 20
GAUGES = {
    # this node
    "up": ("node", "Whether the daemon answers. If not, this is the only metric."),
    "build_info": ("node version", "The version of the daemon."),
    "uptime_seconds": ("node", "Time since the daemon started."),
    "quorate": ("node", "Whether this node has a quorum."),
    "lease_valid": ("node", "Whether this node has a quorum and a lease, and so reports the cluster."),
    "lease_remaining_seconds": ("node", "Time until the lease of this node ends."),
    "votes": ("node", "Votes in the ring of this node."),
    "votes_expected": ("node", "Expected votes."),
    "votes_needed": ("node", "Votes that a quorum needs."),
    "problems": ("code level", "Problems that this node shows. Without a quorum and a lease, only its own."),
    "node_held": ("node", "Whether the node's VMs run on without a working daemon. Reported without a lease too."),
    # the cluster
    "panic": ("", "Whether an operator has stopped all decisions about VMs by a panic."),
    "disarmed": ("", "Whether an operator has disarmed the cluster, so that no VM is protected."),
    "ledger_open": ("", "Whether the members agree on the ledger, so that VMs can fail over."),
    "watching_paused": ("", "Whether the repairs of service and database are paused."),
    "duty_working": ("duty", "Whether the address, the database or the service works on the master."),
    "duty_recent_failures": ("duty", "Failures of the duty on this master, until ten minutes pass without one."),
    "node_member": ("node", "Whether the node's daemon is a member."),
    "node_master": ("node", "Whether the node is master."),
    "node_maintenance": ("node", "Whether an operator has put the node into maintenance."),
    "node_disarmed": ("node", "Whether no timeout is a proof about the node, since `disarm`."),
    "node_proof_missing": ("node", "Whether VMs wait for a proof that the lost node runs nothing."),
    "node_ring_links_down": ("node", "Ring links to other members that are down."),
    "node_uplinks_down": ("node", "Bridges and devices of VMs that do not reach the network."),
    "node_storages_failed": ("node", "Shared storages, and disks and ports of single VMs, that have failed on the node."),
    "node_state_disk_failed": ("node", "Whether the node's state directory is full or read-only."),
    "node_disk_heartbeat": ("node", "Whether the node's heartbeat on the shared disk moves."),
    "node_memory_bytes": ("node", "Memory of the node."),
    "node_memory_free_bytes": ("node", "Memory that is free for more VMs. Negative if the node is overcommitted."),
    "node_vms": ("node", "VMs that should run on the node."),
    "node_vms_unmanaged": (
        "node",
        "VMs that run on the node, and that the cluster neither restarts nor moves. Absent if unknown.",
    ),
    "node_mirror_copies": ("node state", "The node's copies of finished mirrors."),
    "node_mirror_resync_seconds": ("node", "The time that the slowest resync to the node still needs."),
    "mirror_verified_timestamp_seconds": ("mirror", "The day of the mirror's last complete scrub, as Unix time."),
    "mirror_differing_bytes": ("mirror", "The bytes in which that scrub has found the copies to differ."),
    "database_primary": ("node", "Whether the node's server is the primary."),
    "database_replica_healthy": ("node", "Whether the node's server is the primary, or streams without delay."),
    "database_replica_lag_bytes": ("node", "WAL of the primary that the standby has not received."),
    "database_replica_lag_seconds": ("node", "For how long the primary has had that WAL."),
    "vms": ("state", "Managed VMs."),
    "vms_waiting": ("reason", "VMs that should run and do not. Held VMs do not count."),
    "vms_waiting_longest_seconds": ("reason", "The longest time that one of these VMs has waited since the daemon started."),
    "vms_misplaced": ("", "VMs that run against a placement rule."),
    "vms_pinned": ("", "VMs that cannot fail over."),
    "tolerated_failures": ("", "The largest number of nodes whose loss all other VMs are certain to survive."),
    "tolerated_failures_wanted": ("", "The setting [vms] tolerate."),
}
"""The labels of each gauge besides `cluster`, and its help text."""
HISTOGRAMS = {
    "takeover_seconds": (
        "Time from a failure until the manager served and all VMs ran, in the recorded incidents except those of links and"
        " storages. The counts fall when old events are deleted, so do not use rate()."
    ),
    "manager_downtime_seconds": "Downtimes of the manager in recent incidents. The counts can fall, so do not use rate().",
    "vm_downtime_seconds": "Downtimes of VMs in recent incidents. The counts can fall, so do not use rate().",
}
BOUNDS_S = (0.5, 1, 2, 3, 5, 7.5, 10, 15, 30, 60, 120, 300, 900, 3600)
STATES = ("running", "starting", "suspended", "in-doubt", "held", "lost", "down", "off")
REASONS = (*render.NOT_STARTED, "boot-wait", "starting", "suspended", "in-doubt", "down")
BEATS = {"moves": True, "runs-vms": True, "released": True, "still": False, "no-path": False, "unreadable": False}
EARLIER = 20
SPREAD_S = 0.25
RETRY_S = 60.0
"""How many incidents from before its start the process reads. Seconds for each node over which the nodes spread their reading
of a new incident, because each of them asks all others. The pause after a failure."""

Sample = tuple[str, Sequence[str], float | None]
"""A key of GAUGES, the values of its labels, and its value. None omits the sample."""


class Histogram:
    """`counts` has the observations in each bucket, and then those above the last bound."""

    def __init__(self, bounds_s: Sequence[float] = BOUNDS_S, counts: Sequence[int] = (), sum_s: float = 0) -> None:
        self._bounds_s = bounds_s
        self._counts = list(counts or [0] * (len(bounds_s) + 1))
        self._sum_s = sum_s

    def observe(self, durations_ms: Iterable[int]) -> "Histogram":
        for ms in durations_ms:
            self._counts[bisect_left(self._bounds_s, ms / 1000)] += 1
            self._sum_s += max(0, ms) / 1000
        return self

    def to_metric(self, name: str, text: str, labels: Mapping[str, str]) -> Metric:
        family = HistogramMetricFamily(PREFIX + name, text, labels=list(labels))
        bounds = [*(str(float(each)) for each in self._bounds_s), "+Inf"]
        family.add_metric(list(labels.values()), list(zip(bounds, accumulate(self._counts), strict=True)), self._sum_s)
        return family


class Metrics(Collector):
    """Answers scrapes. While `run` runs, it also adds the downtimes of each incident that ends."""

    def __init__(self, watcher: Watcher) -> None:
        self._watcher = watcher
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(self)
        self._manager = Histogram()
        self._vms = Histogram()
        self._counted: set[str] | None = None
        """The incidents that need not be read any more. None until the incidents are known."""
        self._ready = False
        """Whether the earlier incidents are read. Partial counts would look like a reset, and then like new incidents."""

    def scrape(self, accept: str = "") -> tuple[bytes, str]:
        """Return the metrics and their content type. `accept` is the request's header of that name."""
        encode, content_type = choose_encoder(accept)
        return encode(self._registry), content_type

    def collect(self) -> Iterator[Metric]:
        snapshot = self._watcher.snapshot
        status = snapshot.status
        if status is None:
            yield from _build_gauges("", [("up", [""], False)])
            return
        cluster = status["cluster"]
        names = _unique_node_labels(snapshot, status)
        me = vm_text.node_name(names, status["node"]["id"])
        if not snapshot.reachable:
            yield from _build_gauges(cluster, [("up", [me], False)])
            return
        yield from _build_gauges(cluster, _own_node_samples(snapshot, status, me))
        yield from _build_gauges(cluster, _problem_samples(snapshot, status))
        yield from _build_gauges(cluster, _held_node_samples(status, names))
        yield from _process_metrics(snapshot, status, {"cluster": cluster, "node": me})
        if _has_quorum_and_lease(status):
            yield from _build_gauges(
                cluster, (*_cluster_samples(status), *_node_samples(status, names), *_database_samples(status, names))
            )
            yield from _build_gauges(
                cluster, (*_carrier_samples(snapshot, names), *_vm_samples(snapshot)) if snapshot.listed else ()
            )
            yield from _build_gauges(cluster, _mirror_samples(status, names))
            yield from self._incident_histograms(snapshot, {"cluster": cluster})

    def _incident_histograms(self, snapshot: Snapshot, labels: Mapping[str, str]) -> Iterator[Metric]:
        if snapshot.recalled:
            takeovers = Histogram().observe(each["ms"] or 0 for each in _ended_takeovers(snapshot))
            found = (takeovers, self._manager, self._vms) if self._ready else (takeovers,)
            yield from (each.to_metric(*about, labels) for each, about in zip(found, HISTOGRAMS.items(), strict=False))

    async def run(self) -> None:
        """Read the report of each incident that has ended, until cancelled."""
        while True:
            if self._watcher.snapshot.recalled:
                complete = await self.count_new_incidents()
                await asyncio.sleep(0 if complete else RETRY_S)
            await asyncio.sleep(POLL_S)

    async def count_new_incidents(self) -> bool:
        """Count the incidents of the snapshot that are not counted yet. Return False if a report could not be read."""
        snapshot = self._watcher.snapshot
        complete = True
        ended = [each["id"] for each in _ended_takeovers(snapshot)]
        if self._counted is None:
            self._counted = set(ended[:-EARLIER])
        new = [each for each in ended if each not in self._counted]
        if new and self._ready:
            await asyncio.sleep(random.uniform(0, SPREAD_S * len(snapshot.carriers)))
        for incident in new:
            try:
                self._observe_downtimes(await self._watcher.fetch_report(incident))
                self._counted.add(incident)
            except (ClientError, RequestRefused):
                complete = False
        self._ready = True
        return complete

    def _observe_downtimes(self, report: Report) -> None:
        self._manager.observe(each["up_ms"] - each["down_ms"] for each in report["manager"] if each["up_ms"] is not None)
        self._vms.observe(each["up_ms"] - each["down_ms"] for each in report["vms"] if each["up_ms"] is not None)


def _ended_takeovers(snapshot: Snapshot) -> list[Incident]:
    """Return the incidents that have ended, except those of links, storages and crashed VMs, which await a repair."""
    ended = (each for each in snapshot.incidents if each["ms"] is not None)
    return [each for each in ended if any(it["kind"] not in (UPLINK, RING_LINK, STORAGE, CRASHED) for it in each["failures"])]


def _has_quorum_and_lease(status: Status) -> bool:
    return status["quorate"] and status["lease"]["valid"]


def _unique_node_labels(snapshot: Snapshot, status: Status) -> dict[int, str]:
    """Return the label of each node. Prometheus drops samples with equal labels, so equal names get their ids."""
    names = vm_text.node_names([*snapshot.carriers.values(), *status["nodes"]])
    uses = Counter(names.values())
    return {node: name if uses[name] == 1 else f"{name} ({node})" for node, name in names.items()}


def _build_gauges(cluster: str, samples: Iterable[Sample]) -> Iterable[Metric]:
    families = dict[str, GaugeMetricFamily]()
    for name, values, value in samples:
        if value is not None:
            if name not in families:
                labels, text = GAUGES[name]
                families[name] = GaugeMetricFamily(PREFIX + name, text, labels=["cluster", *labels.split()])
            families[name].add_metric([cluster, *values], value)
    return families.values()


def _scale_optional(value: int | None, factor: float) -> float | None:
    return None if value is None else round(value * factor, 3)


def _own_node_samples(snapshot: Snapshot, status: Status, me: str) -> Iterator[Sample]:
    yield "up", [me], True
    yield "build_info", [me, status["version"]], 1
    yield "uptime_seconds", [me], status["uptime_ms"] / 1000
    yield "quorate", [me], status["quorate"]
    yield "lease_valid", [me], _has_quorum_and_lease(status)
    yield "lease_remaining_seconds", [me], status["lease"]["ms_left"] / 1000
    if (info := snapshot.info) is not None:
        yield "votes", [me], info["votes"]
        yield "votes_expected", [me], info["expected"]
        yield "votes_needed", [me], info["quorum"]


def _held_node_samples(status: Status, names: Mapping[int, str]) -> Iterator[Sample]:
    """A node without a lease still hears held nodes, but cannot know that the others are not held."""
    for node in status["nodes"]:
        if "held" in node or _has_quorum_and_lease(status):
            yield "node_held", [names[node["id"]]], "held" in node


def _problem_samples(snapshot: Snapshot, status: Status) -> Iterator[Sample]:
    found = Counter(each["code"] for each in snapshot.diagnose(status)["problems"])
    return (
        ("problems", [code, rule.level], found[code])
        for code, rule in RULES.items()
        if rule.local or _has_quorum_and_lease(status)
    )


def _process_metrics(snapshot: Snapshot, status: Status, labels: Mapping[str, str]) -> Iterator[Metric]:
    text = "Messages of other nodes that the daemon could not decode."
    undecodable = CounterMetricFamily(f"{PREFIX}undecodable_messages", text, labels=list(labels))
    undecodable.add_metric(list(labels.values()), status["bad_messages"])
    yield undecodable
    if snapshot.statistics is not None:
        delay = snapshot.statistics["loop_delay"]
        late = Histogram([ms / 1000 for ms in delay["bounds_ms"]], delay["counts"], delay["sum_ms"] / 1000)
        yield late.to_metric("loop_delay_seconds", "How late the timers of the daemon's event loop were.", labels)


def _cluster_samples(status: Status) -> Iterator[Sample]:
    yield "panic", [], status["panic"] is not None and not render.is_disarmed(status)
    yield "disarmed", [], render.is_disarmed(status)
    yield "ledger_open", [], status["ledger"]["open"]
    yield "watching_paused", [], bool(status["health"]["paused_by"])
    for each in status["health"]["duties"]:
        yield "duty_working", [each["duty"]], health_text.is_duty_working(each)
        yield "duty_recent_failures", [each["duty"]], each["failures"]


def _node_samples(status: Status, names: Mapping[int, str]) -> Iterator[Sample]:
    health = status["health"]
    unproven = {each["node"] for each in status["owed"] if each["proof"] is None}
    unproven.difference_update(hold_text.held_nodes(status))
    failures = {
        "node_ring_links_down": Counter(node for each in health["links"] for node in (each["node"], each["other"])),
        "node_uplinks_down": Counter(each["node"] for each in health["uplinks"]),
        "node_storages_failed": Counter(each["node"] for each in health["storages"])
        + Counter(each["node"] for each in health["devices"]),
        "node_state_disk_failed": Counter(each["node"] for each in health["state_disks"]),
    }
    for node in status["nodes"]:
        label = [names[node["id"]]]
        yield "node_member", label, node["member"] and "disallowed" not in node["why"]
        yield "node_master", label, node["id"] == status["master"]
        yield "node_disarmed", label, "disarmed" in node
        yield "node_proof_missing", label, node["id"] in unproven
        yield "node_disk_heartbeat", label, BEATS.get(node.get("disk", ""))
        yield from ((name, label, counts[node["id"]]) for name, counts in failures.items())


def _database_samples(status: Status, names: dict[int, str]) -> Iterator[Sample]:
    for each in status["database"]["replicas"] if status["database"] is not None else ():
        label = [vm_text.node_name(names, each["node"])]
        state = each["state"]
        yield "database_primary", label, state == "primary"
        yield "database_replica_healthy", label, None if state == "unknown" else state in ("primary", "streaming")
        yield "database_replica_lag_bytes", label, each["lag_bytes"]
        yield "database_replica_lag_seconds", label, _scale_optional(each["lag_ms"], 0.001)


def _mirror_samples(status: Status, names: dict[int, str]) -> Iterator[Sample]:
    copies = [copy for each in status.get("mirrors", ()) if each["stage"] == "ready" for copy in each["copies"]]
    for node in sorted({each["node"] for each in copies}):
        label = vm_text.node_name(names, node)
        own = [each for each in copies if each["node"] == node]
        for state in mirror_text.STATES:
            yield "node_mirror_copies", [label, state], sum(each["state"] == state for each in own)
        yield "node_mirror_resync_seconds", [label], max((each["left_s"] or 0 for each in own if each["resyncing"]), default=0)
    for mirror in status.get("mirrors", ()):
        if mirror["scrub"]["verified_s"] is not None:
            yield "mirror_verified_timestamp_seconds", [mirror["name"]], mirror["scrub"]["verified_s"]
            yield "mirror_differing_bytes", [mirror["name"]], mirror["scrub"]["differing"]


def _carrier_samples(snapshot: Snapshot, names: Mapping[int, str]) -> Iterator[Sample]:
    for node, each in snapshot.carriers.items():
        label = [names[node]]
        yield "node_maintenance", label, each["maintenance"] is not None and not each["maintenance"]["leaving"]
        yield "node_memory_bytes", label, _scale_optional(each["memory_mib"], MIB)
        yield "node_memory_free_bytes", label, _scale_optional(each["free_mib"], MIB)
        yield "node_vms", label, each["vms"]


def _unmanaged_samples(snapshot: Snapshot) -> Iterator[Sample]:
    """A node whose VMs are unknown has no sample, because 0 would be a claim."""
    counts = {each["node"]: None if each["unknown"] else each["count"] for each in snapshot.unprotected_by_node}
    for node, name in vm_text.node_names(snapshot.carriers.values()).items():
        yield "node_vms_unmanaged", [name], counts.get(node, 0)


def _vm_samples(snapshot: Snapshot) -> Iterator[Sample]:
    yield from _unmanaged_samples(snapshot)
    yield from (("vms", [state], snapshot.states.get(state, 0)) for state in dict.fromkeys((*STATES, *snapshot.states)))
    ages = snapshot.statistics["waiting_ms"] if snapshot.statistics is not None else {}
    waiting = defaultdict[str, list[int]](list, {reason: [] for reason in REASONS})
    for vm in filter(is_waiting_to_run, snapshot.vms.values()):
        if vm["state"] != "held":
            reason = "boot-wait" if vm["awaited_guests"] else vm_text.state_word(vm)
            waiting[vm["why"] or reason].append(ages.get(vm["name"], 0))
    for reason, waited_ms in waiting.items():
        yield "vms_waiting", [reason], len(waited_ms)
        yield "vms_waiting_longest_seconds", [reason], max(waited_ms, default=0) / 1000
    yield "vms_misplaced", [], sum(bool(vm["breaches"]) for vm in snapshot.vms.values())
    if (tolerance := snapshot.tolerance) is not None:
        yield "vms_pinned", [], len(tolerance["pinned"])
        yield "tolerated_failures", [], tolerance["any"]
        yield "tolerated_failures_wanted", [], tolerance["tolerate"]
