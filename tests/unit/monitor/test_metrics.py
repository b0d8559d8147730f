"""The metrics of simulated clusters, the alert rules, and the dashboard's queries, judged by Prometheus's own tools."""

import asyncio
import json
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from lab import manual, prometheus
from lab.waiting import wait_for
from prometheus_client.parser import text_string_to_metric_families

from corolistener.daemon.process.alarm import BOUNDS_MS
from corolistener.errors import RequestRefused
from corolistener.monitor import metrics
from corolistener.monitor.metrics import Metrics
from corolistener.monitor.snapshot import Watcher
from unit.daemon.simulated import simulated

from .served import Recorded, site

needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason="no promtool here")
CLUSTER = ("nodes 3 disk database postgresql commits=1", "vms boots=never watchdog=off memory=16G mirrors", "boot")
CLUSTER += ("advance 12s", "mirror n1 create web with=n2", "vm create a b on n3", "vm create c on n1", "advance 6s")
CLUSTER += ("mirror n1 verify web", "advance 6s")
LOSS = ("kill n3", "advance 8s")
STATISTICS: Any = {
    "loop_delay": {"bounds_ms": BOUNDS_MS, "counts": [7, 0, 2, *[0] * (len(BOUNDS_MS) - 3), 1], "sum_ms": 9010.0},
    "waiting_ms": {"a": 3000, "b": 4500},
}


def incident(name: str, ms: int | None, kind: str = "nodes") -> Any:
    return {"id": name, "ms": ms, "failures": [{"kind": kind}]}


class Completed(Watcher):
    """A simulated daemon has no store and no event loop of its own, so the test adds their answers."""

    def __init__(self, run: Path, *story: str) -> None:
        super().__init__(str(run))
        with simulated(str(run), *story):
            found = asyncio.run(self.fetch_once())
        past = [incident("8.0", 4200), incident("9.0.1", 10**8, "ring-link"), incident("12.0", None)]
        self.snapshot = replace(found, taken=found.taken + 3600, statistics=STATISTICS, incidents=past, recalled=True)
        self.asked: list[str] = []
        self.refuses = False

    async def fetch_report(self, incident: str) -> Any:
        self.asked.append(incident)
        if self.refuses:
            raise RequestRefused("timeout", "the stores did not answer")
        vms = [{"down_ms": 0, "up_ms": 4000}, {"down_ms": 1000, "up_ms": 2000}, {"down_ms": 0, "up_ms": None}]
        return {"manager": [{"down_ms": 0, "up_ms": 2500}], "vms": vms}


def values(served: Metrics) -> dict[str, float]:
    """Return the samples by their short name and the values of their labels, without the cluster."""
    samples = [each for family in text_string_to_metric_families(served.scrape()[0].decode()) for each in family.samples]
    found = {
        " ".join([each.name.removeprefix("corolistener_"), *(v for k, v in each.labels.items() if k != "cluster")]): each.value
        for each in samples
    }
    assert len(found) == len(samples), "Prometheus drops a series that occurs twice"
    return found


@pytest.fixture(scope="module")
def complete(tmp_path_factory: pytest.TempPathFactory) -> Metrics:
    """Return the metrics of a cluster that has all features, and has just lost a node."""
    served = Metrics(Completed(tmp_path_factory.mktemp("run"), *CLUSTER, *LOSS))
    asyncio.run(served.count_new_incidents())
    return served


def test_a_lost_node_shows_in_nodes_vms_and_database(complete: Metrics) -> None:
    expected = {
        "up n1": 1,
        "lease_valid n1": 1,
        "votes n1": 2,
        "votes_needed n1": 2,
        "duty_working service": 1,
        "node_member n2": 1,
        "node_member n3": 0,
        "node_master n1": 1,
        "node_master n2": 0,
        "node_proof_missing n3": 1,
        "node_disk_heartbeat n2": 1,
        "node_memory_free_bytes n1": 12 << 30,
        "node_vms n3": 2,
        "tolerated_failures": 0,
        "database_primary n1": 1,
        "database_replica_healthy n2": 1,
        "database_replica_healthy n3": 0,
        "vms running": 1,
        "vms lost": 2,
        "vms off": 0,
        "vms_waiting no-proof": 2,
        "vms_waiting no-room": 0,
        "vms_waiting_longest_seconds no-proof": 4.5,
        "loop_delay_seconds_sum n1": 9.01,
        "loop_delay_seconds_count n1": 10,
        "loop_delay_seconds_bucket 0.002 n1": 7,
        "loop_delay_seconds_bucket 0.005 n1": 9,
        "takeover_seconds_count": 1,
        "takeover_seconds_bucket 3.0": 0,
        "takeover_seconds_bucket 5.0": 1,
        "vm_downtime_seconds_bucket 1.0": 1,
        "vm_downtime_seconds_sum": 5,
        "manager_downtime_seconds_sum": 2.5,
    }
    found = values(complete)
    assert {key: found.get(key) for key in expected} == expected


def test_failed_links_and_storages_are_counted_for_their_nodes(tmp_path: Path) -> None:
    start = ("nodes 3", "vms boots=never", "boot", "settle", "vm create web needs=bridge:a on n1", "settle")
    faults = ("fault uplink-lost n1 a", "fault ring-link-down n3", "fault storage-hangs n2 notice=1", "advance 1s")
    found = values(Metrics(Completed(tmp_path, *start, "order n1 maintenance n3", "advance 1s", *faults)))
    assert found["node_ring_links_down n3"] > 0
    for name, node in (("node_uplinks_down", 1), ("node_storages_failed", 2), ("node_maintenance", 3)):
        assert [found[f"{name} n{each}"] for each in (1, 2, 3)] == [each == node for each in (1, 2, 3)]


def test_without_a_quorum_or_a_daemon_nothing_outdated_is_served(tmp_path: Path) -> None:
    assert values(Metrics(Watcher(str(tmp_path)))) == {"up ": 0}
    served = Metrics(watcher := Completed(tmp_path, *CLUSTER, "kill n2 n3", "advance 20s"))
    found = values(served)
    assert (found["up n1"], found["quorate n1"], found["lease_valid n1"]) == (1, 0, 0)
    assert [key for key in found if key.startswith(("node_", "vm", "database", "duty", "takeover", "ledger"))] == []
    watcher.snapshot = replace(watcher.snapshot, taken=watcher.snapshot.taken - 7200)
    assert values(served) == {"up n1": 0}


def test_a_wait_for_a_guest_has_its_own_reason(tmp_path: Path) -> None:
    vms = ("vm create db on n3 boot-wait=600", "vm create web on n3 order=1", "settle")
    found = values(Metrics(Completed(tmp_path, "nodes 3", "vms agents", "boot", "settle", *vms, "kill n3", "advance 30s")))
    assert (found["vms_waiting boot-wait"], found["vms_waiting starting"]) == (1, 0)


def test_more_vms_and_strange_names_add_no_series(tmp_path: Path) -> None:
    served = Metrics(watcher := Completed(tmp_path, *CLUSTER, *LOSS))
    before, old = values(served), watcher.snapshot
    assert old.status is not None
    vms: Any = {f"vm-{n}": {**old.vms["a"], "name": f"vm-{n}"} for n in range(3000)}
    nodes: Any = [{**each, "name": 'a"\\\n'} for each in old.status["nodes"]]
    watcher.snapshot = replace(old, vms=vms, status={**old.status, "nodes": nodes})
    after = values(served)
    assert (len(after), after["vms_waiting no-proof"], after['node_member a"\\\n (3)']) == (len(before), 3000, 0)


def test_each_incident_counts_once_and_only_when_it_has_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics, "SPREAD_S", 0)
    served = Metrics(watcher := Completed(tmp_path, "nodes 3", "boot", "settle"))
    past = [incident(f"{n}.0", 1000) for n in range(metrics.EARLIER + 5)]
    watcher.snapshot = replace(watcher.snapshot, incidents=[*past, incident("99.0", None)])
    assert "manager_downtime_seconds_count" not in values(served), "a restart must not look like a reset"
    assert asyncio.run(served.count_new_incidents())
    assert watcher.asked == [each["id"] for each in past[5:]]
    watcher.snapshot, watcher.refuses = replace(watcher.snapshot, incidents=[*past, incident("99.0", 1000)]), True
    assert not asyncio.run(served.count_new_incidents())
    watcher.refuses = False
    assert asyncio.run(served.count_new_incidents())
    assert asyncio.run(served.count_new_incidents())
    found = values(served)
    assert (found["takeover_seconds_count"], found["manager_downtime_seconds_count"]) == (len(past) + 1, metrics.EARLIER + 1)


def test_the_server_reports_a_missing_daemon_and_then_the_cost_of_a_recorded_incident(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, "nodes 3", "vms boots=never agents", "boot", "settle", "vm create a b on n1", "settle")
    cluster.chronicled.play("kill n1", "advance 30s")
    with site(tmp_path) as web:
        down = web.get("/metrics")
        assert (down.status, down.body.splitlines()[-1]) == (200, 'corolistener_up{cluster="",node=""} 0.0')
        assert web.get("/metrics", Accept="application/openmetrics-text; version=1.0.0").body.endswith("# EOF\n")
        with cluster.daemon():
            counts = {"takeover": 1, "manager_downtime": 1, "vm_downtime": 2}
            lines = {f'corolistener_{name}_seconds_count{{cluster="VMmanager"}} {count}.0' for name, count in counts.items()}
            wait_for(lambda: lines <= set(web.get("/metrics").body.splitlines()), "the incident is counted", every=0.2)


def promtool(*words: object, given: bytes = b"") -> None:
    done = subprocess.run(["promtool", *map(str, words)], input=given, capture_output=True, timeout=300, check=False)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()


@needs_promtool
def test_the_names_follow_the_conventions(complete: Metrics) -> None:
    assert {key.split()[0] for key in values(complete)} >= metrics.GAUGES.keys()
    promtool("check", "metrics", given=complete.scrape()[0])


@needs_promtool
def test_every_alert_is_tested_and_links_to_a_remedy() -> None:
    cases, rules = Path(__file__).with_name("alerts_test.yml"), prometheus.RULES.read_text()
    promtool("test", "rules", cases)
    alerts = re.findall(r"- alert: (\w+)", rules)
    links = re.findall(r"runbook_url: \S+/(docs/\S+)#(\S+)", rules)
    assert set(alerts) == set(re.findall(r'alertname="(\w+)"', cases.read_text()))
    assert len(links) == len(alerts)
    assert [anchor for page, anchor in links if anchor not in manual.anchors(manual.TOP / page)] == []


def test_rules_name_metrics_that_exist_and_each_metric_has_its_help(complete: Metrics) -> None:
    served = {key.split()[0] for key in values(complete)}
    assert set(re.findall(r"corolistener_(\w+)", prometheus.RULES.read_text())) <= served
    described = set(re.findall(r"(?m)^# HELP corolistener_(\w+) \w.+\.$", complete.scrape()[0].decode()))
    assert {re.sub("_(bucket|count|sum)$", "", each) for each in served} - described == set()


@needs_promtool
def test_each_query_of_the_dashboard_finds_data(complete: Metrics, tmp_path: Path) -> None:
    """promtool has the query engine of Prometheus. The lab sends the queries to a server too, but lacks some features."""
    lines = [line.rpartition(" ") for line in complete.scrape()[0].decode().splitlines() if not line.startswith("#")]
    series = [
        {
            "series": name.replace("{", f'{{instance="{each}",', 1),
            "values": f"{float(value):f}+{float(value):f}x4" if "loop_delay" in name else f"{float(value):f}x4",
        }
        for name, _, value in lines
        for each in "ab"
    ]
    checks = [
        {"expr": f"group(({query}) > -Inf)", "eval_time": "1m", "exp_samples": [{"labels": "{}", "value": 1}]}
        for _, query, _ in prometheus.dashboard("VMmanager")
    ]
    (tmp_path / "cases.yml").write_text(
        json.dumps({"tests": [{"interval": "15s", "input_series": series, "promql_expr_test": checks}]})
    )
    assert len(checks) > 20
    promtool("test", "rules", tmp_path / "cases.yml")


def test_the_copies_of_mirrors_are_counted_for_their_nodes(tmp_path: Path) -> None:
    start = ("nodes 2 device=1", "vms mirrors resync=100s", "boot", "settle", "mirror n1 create web", "settle")
    cut = ("vm create a on n1 mirrors=web", "settle", "fault mirror-cut n1", "advance 15s", "fault-ends mirror-cut n1")
    found = values(Metrics(Completed(tmp_path, *start, *cut, "advance 20s")))
    assert found["node_mirror_copies n1 current"] == found["node_mirror_copies n2 behind"] == 1
    assert found["node_mirror_resync_seconds n2"] > found["node_mirror_resync_seconds n1"] == 0
