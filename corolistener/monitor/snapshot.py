"""Keeps the cluster's state as the daemon reports it, for all pages and scrapes.

Readers take `Watcher.snapshot` and never wait for the daemon, so the daemon's load does not depend on their number. The status
is polled. The expensive answers are fetched only after a change.
"""

import asyncio
import contextlib
import logging
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, cast

from corolistener.answers.diagnosis import Answers, Diagnosed
from corolistener.answers.history import Event, Incident, Report
from corolistener.answers.losses import Tolerance
from corolistener.answers.members import Info
from corolistener.answers.statistics import Statistics
from corolistener.answers.status import Status
from corolistener.answers.vms import Carrier, Failover, Unprotected, UnprotectedRows, Vm, VmCounts
from corolistener.client import ClientError, aio
from corolistener.diagnosis.problems import find_problems, vm_counts
from corolistener.effects.store.record import CRASH, CRASH_OVER, FAILURE, LOSS, OVER
from corolistener.errors import RequestRefused
from corolistener.host.threads import run_in_thread
from corolistener.text import tolerance, unprotected_text, vm_text

POLL_S = 1.0
STALE_S = 4.0
RENEW_S = 120.0
"""The VMs are fetched after this time even if no change was noticed."""
REST = 3
"""After a fetch, a part's pause is longer by this many times the duration of the fetch, up to STALE_S."""
PAGE = 250
NAMES_MOST = 100
EVENTS = 30
FORECAST_S = 0.02
"""After a change of a few VMs, the forecast of losses may be older by this time for each VM, because it reads all VMs."""
SLOW_S = 30.0
"""The timeout of requests for which the daemon asks other nodes."""
SPREAD_S = 0.1
"""The longest random delay for each node before the incidents are fetched again. Otherwise all nodes would ask all nodes at
once, in the middle of a takeover."""
MARKS = [LOSS, FAILURE, OVER, CRASH, CRASH_OVER, "vm-left-behind"]
EVENTS_S = 10.0
"""`top` merges the events again after this time, because the entries of other nodes do not show in this node's store."""
CRASH_S = 6.0
"""While VMs are down, the incidents are fetched three times at this interval, because only a VM's node records its crash."""
AGAIN_S = 30.0
"""The incidents are fetched at this interval while the records of a member are out of reach."""

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The last answers of the daemon. They are kept while the daemon is unreachable. Readers must not change them.

    - `status`, `info`, `statistics`: None before the first answer.
    - `taken`: when `status` arrived, by time.monotonic().
    - `error`: why the daemon is unreachable; '' if it answers.
    - `vms`, `carriers`: by name, sorted, and by node id. `listed` is False until they have arrived.
    - `states`: the number of VMs by `vm_text.state_word`.
    - `revision`: grows whenever the VMs were fetched.
    - `tolerance`: None without a quorum or without VMs.
    - `summary`, `failover`: further input of the diagnosis; None before the first answer.
    - `events`: the newest plain events of all nodes, oldest first, if the watcher keeps them.
    - `newest`: the newest event of this node. It shows when to ask for events again.
    - `incidents`: those of all nodes, oldest first. `recalled` is False until they have arrived.
    - `no_history`: why incidents are missing, or whose records are out of reach.
    """

    status: Status | None = None
    info: Info | None = None
    statistics: Statistics | None = None
    taken: float = 0.0
    error: str = "the daemon has not answered yet"
    listed: bool = False
    vms: Mapping[str, Vm] = field(default_factory=dict)
    carriers: Mapping[int, Carrier] = field(default_factory=dict)
    states: Mapping[str, int] = field(default_factory=dict)
    revision: int = 0
    tolerance: Tolerance | None = None
    summary: VmCounts | None = None
    failover: Failover | None = None
    events: Sequence[Event] = ()
    newest: Sequence[Event] = ()
    incidents: Sequence[Incident] = ()
    recalled: bool = False
    no_history: str = ""

    def diagnose(self, status: Status) -> Diagnosed:
        """Return `status`, which is known to have arrived, with the other answers and the problems."""
        parts = {"info": self.info, "vms": self.summary, "tolerance": self.tolerance, "failover": self.failover}
        answers = cast(Answers, status | {key: part for key, part in parts.items() if part is not None})
        return {**answers, "problems": find_problems(answers)}

    @property
    def unprotected_by_node(self) -> Sequence[Unprotected]:
        return self.summary["unprotected_by_node"] if self.summary is not None else ()

    @property
    def others(self) -> UnprotectedRows:
        """The VMs that are not managed."""
        return self.summary.get("others", unprotected_text.NONE) if self.summary is not None else unprotected_text.NONE

    @property
    def age_s(self) -> float:
        """The age of `status`. It has no meaning while `status` is None."""
        return time.monotonic() - self.taken

    @property
    def reachable(self) -> bool:
        """Whether the daemon answers, so that the data is current."""
        return not self.error and self.age_s < STALE_S


class Watcher:
    """Keeps `snapshot` current while `run` runs. `run_dir` is the directory of the daemon's sockets.

    `corolistener services` lists the sessions under `name`. Merged events cost a process, so only `keeps_events` fetches them.
    """

    def __init__(self, run_dir: str, name: str = "web", keeps_events: bool = False) -> None:
        self._keeps_events = keeps_events
        self._down_since = 0.0
        self.snapshot = Snapshot()
        self._run_dir = run_dir
        self._name = name
        self._answered = asyncio.Event()
        self._seen: dict[str, object] = {}
        """For each part: what its last fetch was based on."""
        self._revision = 0
        self._forecast_at = 0.0

    async def run(self) -> None:
        """Refresh the snapshot until cancelled. Each part has its own session, so a slow part does not delay the status."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._poll_forever(self._refresh_status, POLL_S, vital=True))
            for part, pause_s in (
                (self._refresh_vms, 0.5),
                (self._refresh_tolerance, 0.5),
                (self._refresh_events, 2.0),
                (self._refresh_incidents, 2.0),
            ):
                tasks.create_task(self._poll_forever(part, pause_s))

    async def fetch_once(self) -> Snapshot:
        """Return a complete snapshot, for a reader that does not `run`. Raises ClientError, RequestRefused."""
        async with await aio.connect(self._run_dir, name=self._name) as daemon:
            await self._refresh_status(daemon)
            daemon.timeout_s = SLOW_S
            async with await aio.connect(self._run_dir, SLOW_S, self._name) as second:  # both wait for a node that is off
                await asyncio.gather(self._refresh_incidents(daemon), self._refresh_events(second))
            # Each slow part ages the status.
            for part in (
                self._refresh_status,
                self._refresh_vms,
                self._refresh_tolerance,
                self._refresh_status,
            ):
                await part(daemon)
        return self.snapshot

    async def fetch_report(self, incident: str) -> Report:
        """Ask the daemon for an incident in detail. Raises ClientError, RequestRefused."""
        async with await aio.connect(self._run_dir, SLOW_S, self._name) as daemon:
            found: Report = await daemon.request("incident", {"id": incident})
            return found

    def _update_snapshot(self, **changes: Any) -> None:
        self.snapshot = replace(self.snapshot, **changes)

    async def _poll_forever(self, part: Callable[[aio.Client], Awaitable[None]], pause_s: float, vital: bool = False) -> None:
        while True:
            try:
                async with await aio.connect(self._run_dir, STALE_S if vital else SLOW_S, self._name) as daemon:
                    while True:
                        began = time.monotonic()
                        await part(daemon)
                        await asyncio.sleep(pause_s + (0 if vital else min(REST * (time.monotonic() - began), STALE_S)))
            except (ClientError, RequestRefused) as error:
                self._seen.pop(part.__name__, None)
                if vital and error.why != self.snapshot.error:
                    log.warning("%s", error.why)
                    self._update_snapshot(error=error.why)
            await asyncio.sleep(POLL_S)

    def _record_basis(self, part: str, basis: object) -> bool:
        """Remember what a part is based on now, and return whether that has changed."""
        before = self._seen.get(part)
        self._seen[part] = basis
        return basis != before

    async def _refresh_status(self, daemon: aio.Client) -> None:
        status = await daemon.status()
        info = await daemon.request("info", {})
        try:
            statistics = await daemon.request("statistics", {})
        except RequestRefused:
            statistics = None
        self._update_snapshot(status=status, info=info, statistics=statistics, taken=time.monotonic(), error="")
        self._answered.set()

    async def _refresh_vms(self, daemon: aio.Client) -> None:
        await self._answered.wait()
        status = self.snapshot.status
        assert status is not None
        since = self._revision if "_refresh_vms" in self._seen else None
        news = await daemon.request("revision", {"since": since})
        self._revision = news["revision"]
        debts = [(each["node"], each["proof"], each.get("agent_said"), each.get("witness")) for each in status["owed"]]
        health = status["health"]
        faults = [health["storages"], health["devices"], health["state_disks"], health["uplinks"], health["findings"]]
        failed = faults, status["drills"]
        nodes = [each | {"disk_beat_ms": 0} for each in status["nodes"]]
        standing = (status["quorate"], status["panic"], status.get("arbiter"), failed, nodes, time.monotonic() // RENEW_S)
        everything = self._record_basis("_refresh_vms", (debts, standing))
        if self._record_basis("ledger", self._revision) or everything:
            outdated = None if everything else self._outdated_vms(news.get("changed"))
            await self._fetch_vm_list(daemon, outdated)

    def _outdated_vms(self, changed: list[str] | None) -> set[str] | None:
        """Return the VMs to fetch, or None for all. Why a VM does not run can depend on any other VM."""
        unwell = (name for name, vm in self.snapshot.vms.items() if vm["on"] and vm["state"] != "running")
        names = {*(changed or ()), *unwell}
        return names if changed is not None and len(names) <= NAMES_MOST else None

    async def _fetch_vm_list(self, daemon: aio.Client, names: set[str] | None) -> None:
        # The daemon ignores `revision`. It keeps a cached answer from before the change from being returned.
        asked: dict[str, object] = {"most": PAGE, "revision": self._revision}
        vms = dict[str, Vm]()
        before = self.snapshot.vms
        if names is not None:
            asked["names"] = sorted(names)
            vms = {name: vm for name, vm in before.items() if name not in names}
        page = await daemon.request("vms", asked)
        while True:
            for vm in page["vms"]:
                # An unchanged VM is kept only once, because two lists of thousands of VMs would need much memory.
                vms[vm["name"]] = before[vm["name"]] if before.get(vm["name"]) == vm else vm
            if page["more"] is None:
                break
            page = await daemon.request("vms", asked | {"after": page["more"]})
        summary = await daemon.request("vms", {"most": 0})
        counts = vm_counts(summary)
        with contextlib.suppress(RequestRefused):  # a daemon of 0.8.0
            counts["others"] = await daemon.request("unprotected-vms", {"revision": self._revision})
        if names is None:
            self._forecast_at = 0.0
        self._update_snapshot(
            summary=counts,
            listed=True,
            vms=dict(sorted(vms.items())),
            carriers={each["id"]: each for each in summary["nodes"]},
            states=Counter(map(vm_text.state_word, vms.values())),
            revision=self.snapshot.revision + 1,
        )

    async def _refresh_tolerance(self, daemon: aio.Client) -> None:
        early = "_refresh_tolerance" in self._seen and time.monotonic() < self._forecast_at
        if early or not self._record_basis("_refresh_tolerance", self.snapshot.revision):
            return
        self._forecast_at = time.monotonic() + FORECAST_S * len(self.snapshot.vms)
        self._update_snapshot(failover=await daemon.request("failover", {}))
        try:
            layout = await daemon.request("layout", {}) if self.snapshot.vms else None
        except RequestRefused:  # no quorum, or the ledger is not open
            layout = None
        if self._record_basis("layout", layout):
            self._update_snapshot(tolerance=layout and await run_in_thread(lambda: tolerance.compute_summary(layout)))

    async def _refresh_events(self, daemon: aio.Client) -> None:
        with contextlib.suppress(RequestRefused):  # `_refresh_incidents` reports why
            newest = (await daemon.request("events", {"most": 1, "local": True}))["events"]
            self._update_snapshot(newest=newest)
            basis = (newest, self.snapshot.revision, time.monotonic() // EVENTS_S)
            if self._keeps_events and self._record_basis("_refresh_events", basis):
                self._update_snapshot(events=(await daemon.request("events", {"most": EVENTS, "plain": True}))["events"])

    def _remote_incident_basis(self) -> object:
        """Return what changes when another node may have incidents that this node's store does not show."""
        snapshot = self.snapshot
        now = time.monotonic()
        down = [name for name, vm in snapshot.vms.items() if vm["on"] and vm["state"] != "running" and not vm["to"]]
        down += (each["name"] for each in snapshot.others["vms"] if each["down"])
        if self._record_basis("down", down):
            self._down_since = now
        rounds = min((now - self._down_since) // CRASH_S, 3) if down else 0
        is_whole = snapshot.status is not None and all(each["member"] for each in snapshot.status["nodes"])
        return rounds, now // AGAIN_S if snapshot.no_history and is_whole else None

    async def _refresh_incidents(self, daemon: aio.Client) -> None:
        try:
            marks = await daemon.request("events", {"most": 1, "codes": MARKS, "local": True})
            basis = (marks, self.snapshot.status and self.snapshot.status["epoch"], self._remote_incident_basis())
            if self._record_basis("_refresh_incidents", basis):
                await asyncio.sleep(random.uniform(0, SPREAD_S * len(self.snapshot.carriers)))
                found = await daemon.request("incidents", {})
                self._update_snapshot(incidents=found["incidents"], recalled=True, no_history="; ".join(found["missing"]))
        except RequestRefused as refusal:
            self._seen.pop("_refresh_incidents", None)
            self._update_snapshot(no_history=refusal.why)
