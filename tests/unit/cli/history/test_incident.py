"""Tests `incident` and `why --at` on events that the real decision code produced in a simulated cluster."""

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from corolistener.effects.store.upgrade import upgrade_file
from unit.cli.conftest import Type
from unit.daemon.chronicled import Chronicled

BEGIN = (
    *("nodes 5", "vms boots=never watchdog=off agents memory=16G", "boot", "settle"),
    *("vm create web on n1", "vm create db memory=8G nodes=n4,n5 on n5", "settle"),
)
SMALL = ("nodes 3", *BEGIN[1:5], "settle")


@pytest.fixture
def store(root: Path) -> Path:
    with (root / "corolistener.toml").open("a") as file:
        file.write(f'[store]\nurl = "sqlite:///{root}/store.db"\n')
    return root / "store.db"


def told(typed: Type, *words: str) -> Any:
    text = typed("incident", *words)
    assert (text.status, text.err) == (0, "")
    found = json.loads(typed("incident", *words, "--json").out)
    return {**found, "text": text.out}


def costs(report: Any) -> list[tuple[Any, ...]]:
    return [(each["vm"], each["was"], each["node"], each["state"]) for each in report["vms"]]


@pytest.mark.long
def test_two_losses_are_one_incident_whatever_the_clocks_say(typed: Type, store: Path) -> None:
    reports = []
    for skew_s in (0, 3600):
        store.unlink(missing_ok=True)
        Chronicled(store, *BEGIN, skew_s=skew_s).play(
            "agent n1 fails", "kill n1", "advance 10s", "kill n5", "advance 10s", "fence --confirm n1 at n2", "advance 60s"
        )
        reports.append({**told(typed, "last"), "began": "", "text": ""})
    report = reports[0]
    assert report == reports[1]
    assert [each["lost"] for each in told(typed, "list")["incidents"]] == [[1, 5]]
    assert costs(report) == [("db", 5, 4, "running"), ("web", 1, 2, "running")]
    db, web = report["vms"]
    assert web["down_ms"] == 0 < 9000 < db["down_ms"] < 11_000 < db["up_ms"] < 20_000 < web["up_ms"] <= report["ms"] < 30_000
    assert [each["code"] for each in report["timeline"] if each["fields"].get("vm") == "db"] == [
        "vm-placed",
        "vm-started",
        "vm-resumed",
    ]


@pytest.mark.long
def test_a_node_that_stays_cut_off_does_not_join_two_incidents(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN).play("agent n3 fails", "cut n3", "advance 60s", "kill n5", "advance 60s", "heal", "advance 30s")
    first, second = told(typed, "list")["incidents"]
    assert [(each["lost"], each["quorum_kept"], each["ms"] < 20_000) for each in (first, second)] == [
        ([3], True, True),
        ([5], True, True),
    ]
    assert "node 3 stops acting: quorum is lost" in told(typed, "show", first["id"])["text"]
    assert 3 not in {each["node"] for each in told(typed, "last")["timeline"]}


@pytest.mark.long
def test_a_dead_switch_costs_every_vm_the_time_that_it_was_suspended(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN).play("cut n1 | n2 | n3 | n4", "advance 30s", "heal", "advance 30s")
    report = told(typed, "last")
    assert (report["quorum_kept"], len(told(typed, "list")["incidents"])) == (False, 1)
    assert costs(report) == [("db", 5, 5, "running"), ("web", 1, 1, "running")]
    assert all(each["exact"] and 20_000 < each["up_ms"] - each["down_ms"] < 35_000 for each in report["vms"])


@pytest.mark.long
def test_an_incident_has_no_end_while_a_vm_waits(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN).play("kill n4 n5", "advance 60s")
    report = told(typed, "last")
    assert (report["ms"], costs(report)) == (None, [("db", 5, None, "lost")])
    assert "no node can take it: it may not run there (3 nodes)" in report["text"]


@pytest.mark.long
def test_a_node_that_comes_back_during_the_incident_is_in_its_timeline(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN, skew_s=999).play("kill n4 n5", "advance 30s", "boot n4", "advance 60s")
    report = told(typed, "last")
    (resumed,) = [each for each in report["timeline"] if each["code"] == "vm-resumed"]
    assert resumed["node"] == 4
    assert 30_000 < resumed["ms"] == report["vms"][0]["up_ms"] <= report["ms"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "repair"),
    [("sigstop", "sigcont"), ("daemon-kill", "daemon-start"), ("corosync-stop", "corosync-start"), ("freeze", "thaw")],
)
def test_a_master_that_fails_and_returns_is_one_incident(typed: Type, store: Path, fault: str, repair: str) -> None:
    Chronicled(store, *BEGIN).play("agent n1 fails", f"{fault} n1", "advance 40s", f"{repair} n1", "advance 40s")
    assert [(each["lost"], each["quorum_kept"]) for each in told(typed, "list")["incidents"]] == [([1], True)]
    report = told(typed, "last")
    assert 40_000 < report["ms"] < 60_000
    stopped = any(each["code"] == "vm-suspended" for each in report["timeline"])
    assert (stopped, costs(report)) == (
        (False, []) if fault in ("daemon-kill", "sigstop") else (True, [("web", 1, 1, "running")])
    )


@pytest.mark.long
def test_a_graceful_stop_is_no_incident_and_mistakes_get_one_line(typed: Type, store: Path) -> None:
    assert typed("incident", "list").err == f"corolistener: store: {store}: no daemon has written to this store yet\n"
    Chronicled(store, *BEGIN).play("daemon-stop n1", "advance 60s")
    assert told(typed, "list")["incidents"] == []
    for words, status, end in (
        ("incident last", 1, "no incident is recorded"),
        ("incident show x", 2, "expected an id"),
        ("why master --at 2999-01-01", 2, "is in the future"),
        ("why master --at 2001-01-01", 1, "there is no record of 2001-01-01T00:00:00Z"),
        ("why vm nothing --at 1s", 1, "no managed VM was named 'nothing'"),
    ):
        done = typed(*words.split())
        assert (done.status, end in done.err.splitlines()[-1]) == (status, True)


@pytest.mark.long
def test_why_answers_for_the_past(typed: Type, store: Path) -> None:
    cluster = Chronicled(store, *BEGIN)
    before = cluster.time.isoformat()
    cluster.teller.play(["agent n5 fails", "kill n1 n5", "advance 20s"])
    during = cluster.time.isoformat()
    cluster.play("advance 1s", "fence --confirm n5 at n2", "advance 20s", "order n2 move web", "advance 30s")
    assert "n1 is master" in typed("why", "master", "--at", before).out
    assert "n2 is master" in typed("why", "master", "--at", during).out
    assert "previously, node 1 was master" in typed("why", "master", "--at", during).out
    assert "db is running on n5" in typed("why", "vm", "db", "--at", before).out
    assert "waiting for proof" in typed("why", "vm", "db", "--at", during).out
    assert "its fence agent switched it off" in typed("why", "node", "n1", "--at", during).out
    assert "because an operator asked for it" in typed("why", "vm", "web", "--at", "0s").out
    lines = typed("why", "vm", "db", "--at", "0s").out.splitlines()
    assert lines[2].endswith("it belongs on node 4, because node 5 was lost")
    assert lines[3].startswith("  node 4 won: that node has the most free memory; it needs 8 GiB")
    assert lines[4] == "  excluded, although they had at least as much free memory: it may not run there (1 node)"


def failures(report: Any) -> list[tuple[Any, ...]]:
    return [(each["kind"], each["nodes"], each["what"]) for each in report["failures"]]


def managers(report: Any) -> list[tuple[Any, ...]]:
    return [(each["was"], each["node"]) for each in report["manager"]]


def only(typed: Type) -> Any:
    (listed,) = told(typed, "list")["incidents"]
    return told(typed, "show", listed["id"])


def unstartable(command: str, *nodes: int) -> list[str]:
    return [f"{command} service-cannot-start n{node}" for node in nodes]


def test_an_incident_has_no_end_while_no_master_can_start_the_service(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play(*unstartable("fault", 2, 3), "kill n1", "advance 60s")
    report = only(typed)
    assert (report["ms"], managers(report), costs(report)) == (None, [(1, None)], [("web", 1, 2, "running")])
    assert failures(report)[:3] == [("nodes", [1], ""), ("duty", [2], "service"), ("handover", [2, 3], "")]
    assert "the manager stopped on node 1, and is not known to serve again" in report["text"]


def test_an_incident_ends_when_a_later_master_serves(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL, skew_s=999).play(*unstartable("fault", 2), "kill n1", "advance 60s")
    report = only(typed)
    assert managers(report) == [(1, 3)]
    assert report["manager"][0]["down_ms"] == 0 < report["vms"][0]["up_ms"] < 10_000 < report["manager"][0]["up_ms"]
    assert 0 <= report["ms"] - report["manager"][0]["up_ms"] < 1000


def test_the_survivors_know_how_an_incident_began_whose_first_master_died(typed: Type, store: Path) -> None:
    cluster = Chronicled(store, *SMALL)
    cluster.play(*unstartable("fault", 1), "fault service-dies n1", "advance 5s", "kill n1", "advance 30s")
    with closing(sqlite3.connect(store)) as events, events:
        events.execute("DELETE FROM event WHERE node = 1")
    report = only(typed)
    assert (failures(report), managers(report)) == ([("duty", [1], "service"), ("nodes", [1], "")], [(1, 2)])
    assert report["manager"][0]["down_ms"] == 0 < 3000 < report["vms"][0]["down_ms"] < report["manager"][0]["up_ms"]


@pytest.mark.long
def test_an_incident_outlives_the_restart_of_every_daemon(typed: Type, store: Path) -> None:
    restarts = [each for node in (1, 2, 3) for each in (f"install 10 n{node}", "advance 5s")]
    Chronicled(store, *SMALL).play(
        *(*unstartable("fault", 1, 2, 3), "fault service-dies n1", "advance 5s", *restarts),
        *(*unstartable("fault-ends", 1, 2, 3), "advance 60s"),
    )
    report = only(typed)
    assert (len(report["manager"]), report["vms"]) == (1, [])
    assert 18_000 < report["manager"][0]["up_ms"] <= report["ms"]


def test_each_death_of_the_service_is_an_incident_and_the_last_has_the_handover(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play(*("fault service-dies n1", "advance 10s") * 3)
    reports = [told(typed, "show", each["id"]) for each in told(typed, "list")["incidents"]]
    died = ("duty", [1], "service")
    assert [failures(each) for each in reports] == [[died], [died], [died, ("handover", [1, 2], "")]]
    assert [managers(each) for each in reports] == [[(1, 1)], [(1, 1)], [(1, 2)]]
    assert all(each["vms"] == [] and 0 < each["manager"][0]["up_ms"] <= each["ms"] < 3000 for each in reports)
    assert "failure of the service on node 1: it does not run" in reports[0]["text"]


def test_a_dead_public_link_of_the_master_is_over_when_the_manager_has_moved(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play("fault uplink-lost n1", "advance 20s")
    report = only(typed)
    assert failures(report) == [("duty", [1], "address"), ("handover", [1, 2], "")]
    assert (managers(report), report["vms"], report["ms"] < 3000) == ([(1, 2)], [], True)


@pytest.mark.parametrize(
    ("fault", "failed"),
    [
        ("ring-link-down", [("ring-link", [1, 3], "0"), ("ring-link", [2, 3], "0")]),
        ("uplink-lost", [("uplink", [3], "vmbr0")]),
    ],
)
def test_a_lost_link_lasts_until_it_is_back_and_prolongs_no_outage(typed: Type, store: Path, fault: str, failed: Any) -> None:
    Chronicled(store, *SMALL).play(
        *(f"fault {fault} n3", "advance 10s", "fault service-dies n1", "advance 20s", f"fault-ends {fault} n3", "advance 5s")
    )
    link, service = (told(typed, "show", each["id"]) for each in told(typed, "list")["incidents"])
    assert (sorted(failures(link)), link["manager"], link["vms"]) == (failed, [], [])
    assert link["text"].splitlines()[0] in typed("incident", "last").out
    assert service["ms"] < 3000 < 29_000 < link["ms"] < 31_000


def test_harmless_events_are_no_incidents(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play(
        *("fault uplink-lost n1", "advance 500ms", "fault-ends uplink-lost n1", "fault uplink-lost n2 unused", "advance 5s"),
        *("install 10 n1", "advance 5s", "fault watching-paused n1", "advance 2s", "fault service-dies n1", "advance 10s"),
    )
    assert told(typed, "list")["incidents"] == []


@pytest.mark.long
def test_a_loss_of_all_power_is_an_incident(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL, skew_s=999).play("advance 60s", "kill n1 n2 n3", "advance 100s", "boot", "advance 60s")
    report = only(typed)
    assert (failures(report), report["quorum_kept"], managers(report)) == ([("power", [1, 2, 3], "")], False, [(1, 1)])
    assert costs(report) == [("web", 1, 1, "running")]
    assert all(100_000 < each["up_ms"] <= report["ms"] < 130_000 for each in (*report["vms"], *report["manager"]))
    assert "power loss or crash of all nodes" in report["text"]


@pytest.mark.long
@pytest.mark.parametrize("meanwhile", [(), ("daemon-exits-to-restart n2 n3", "daemon-start n2 n3")])
def test_a_host_whose_daemon_is_late_has_lost_its_power_too(typed: Type, store: Path, meanwhile: tuple[str, ...]) -> None:
    cluster = Chronicled(store, *SMALL)
    cluster.play("agent n1 fails", "kill n1 n2 n3", "advance 20s", "power n1 no-daemon", "power n2", "power n3", "advance 8s")
    cluster.play(*meanwhile, "advance 30s")
    report = only(typed)
    assert ("power", [1, 2, 3], "") in failures(report)
    assert report["ms"] is None


def test_the_reset_of_one_host_beside_dead_daemons_is_no_loss_of_all_power(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play(
        "daemon-kill n1 n2 n3", "kill n3", "advance 20s", "power n3", "daemon-start n2", "advance 30s"
    )
    report = told(typed, "last")
    assert "power loss or crash of node 3 at" in report["text"]
    assert report["vms"] == []


@pytest.mark.long
def test_a_loss_of_all_power_extends_the_open_incident(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play(
        "agent n1 fails",
        "kill n1",
        "advance 50s",
        "kill n2 n3",
        "advance 50s",
        "boot n2 n3",
        "advance 5s",
        "fence --confirm n1 at n2",
        "advance 20s",
    )
    report = only(typed)
    assert failures(report) == [("nodes", [1], ""), ("power", [2, 3], "")]
    assert report["vms"][0]["down_ms"] == 0 < 100_000 < report["vms"][0]["up_ms"] <= report["ms"]


@pytest.mark.long
def test_a_node_that_died_long_before_a_cold_start_reports_no_loss_of_power(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play(
        "kill n3", "advance 30s", "daemon-stop n2", "daemon-stop n1", "advance 30s", "kill n1 n2", "boot", "advance 60s"
    )
    assert "power" not in {kind for each in told(typed, "list")["incidents"] for kind, _, _ in failures(each)}


@pytest.mark.long
def test_a_vm_whose_node_has_lost_only_its_daemon_has_no_downtime(typed: Type, store: Path) -> None:
    Chronicled(store, SMALL[0], f"{SMALL[1]} hold=off", *SMALL[2:]).play("agent n1 fails", "daemon-kill n1", "advance 40s")
    report = only(typed)
    assert (report["lost"], report["vms"]) == ([1], [])
    assert "node 1 is up without a daemon, so it is not known whether its VMs run" in report["missing"]


def test_a_vm_that_its_isolated_node_never_suspended_has_no_downtime(typed: Type, store: Path) -> None:
    Chronicled(store, *SMALL).play(
        *("agent n1 fails", "hang n1 vm-suspend-fails", "cut n1", "advance 10s", "heal", "advance 10s")
    )
    report = only(typed)
    assert (report["lost"], report["vms"], report["ms"] > 10_000) == ([1], [], True)


def test_a_vm_whose_migration_target_dies_has_no_downtime(typed: Type, store: Path) -> None:
    cluster = Chronicled(store, *SMALL)
    cluster.play("hang n1 vm-migrate", "order n1 move web n3", "advance 1s", "kill n3", "advance 30s")
    report = only(typed)
    assert (report["lost"], report["vms"]) == ([3], [])


def test_the_store_of_a_release_shows_its_incident(typed: Type, store: Path) -> None:
    shutil.copy(Path(__file__).parents[3] / "released/8fce17c4/node/state/store.db", store)
    upgrade_file(store)
    report = only(typed)
    assert (report["id"], report["ms"], failures(report)) == ("13.2", 3101, [("nodes", [3], "")])
    assert (costs(report), report["manager"], report["lost_transactions"]) == ([("db", 3, 1, "running")], [], None)


@pytest.mark.long
def test_lost_transactions_are_counted_when_the_former_primary_is_back(typed: Type, store: Path) -> None:
    cluster = Chronicled(
        store, "nodes 3 database postgresql commits=0", "vms watchdog=off agents boots=never", "boot", "advance 8s"
    )
    cluster.play("fault server-cut n1", "advance 2s", "kill n1", "advance 20s")
    report = only(typed)
    assert (managers(report), report["lost_transactions"]) == ([(1, 2)], None)
    assert "node 1 has not counted the transactions that only its database had" in report["missing"]
    cluster.play("fault-ends server-cut n1", "fault service-dies n2", "advance 5s", "power n1", "advance 30s")
    (discarded,) = map(json.loads, typed("events", "--code", "database-discarded", "--json").out.splitlines())
    reports = [told(typed, "show", each["id"]) for each in told(typed, "list")["incidents"]]
    assert [each["lost_transactions"] for each in reports] == [int(discarded["fields"]["transactions"]), 0]
    assert f"the database lost {discarded['fields']['transactions']} transactions" in reports[0]["text"]


@pytest.mark.long
def test_a_held_node_is_an_open_incident_without_downtime(typed: Type, store: Path) -> None:
    cluster = Chronicled(store, *SMALL)
    cluster.play("daemon-kill n1", "advance 60s")
    report = told(typed, "last")
    assert (report["ms"], report["vms"]) == (None, [])
    assert report["text"].count("node 1 is held") == 1
    assert "not known whether its VMs run" not in report["text"]
    cluster.play("daemon-start n1", "advance 30s")
    report = told(typed, "last")
    assert (report["ms"] > 60_000, report["vms"]) == (True, [])


@pytest.mark.long
def test_a_crash_is_an_incident_only_if_the_vm_stays_down(typed: Type, store: Path) -> None:
    cluster = Chronicled(store, *SMALL)
    cluster.play("vm crash web on n1", "advance 60s")
    assert told(typed, "list")["incidents"] == []
    cluster.play(*(f"hang n{node} vm-start-fails" for node in (1, 2, 3)), "vm crash web on n1", "advance 20s")
    report = told(typed, "last")
    assert (report["ms"], costs(report)) == (None, [("web", 1, None, "lost")])
    assert "crash of web on node 1" in report["text"]
    assert "still down" in report["text"]
    cluster.play("kill n3", "advance 20s")
    crash, _ = told(typed, "list")["incidents"]
    assert (crash["id"], crash["ms"], crash["superseded"]) == (report["id"], None, False)
    cluster.play("works n2 vm-start-fails", "advance 180s")
    report = told(typed, "show", crash["id"])
    assert costs(report) == [("web", 1, 2, "running")]
    assert 40_000 < report["ms"] == report["vms"][0]["up_ms"]
    assert report["summary"][0] == {"ms": 0, "text": "web crashed on node 1"}
