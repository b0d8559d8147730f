"""Tests `incident` and `why --at` on events that the real decision code produced in a simulated cluster."""

import json
from pathlib import Path
from typing import Any

import pytest
from daemon.chronicled import Chronicled

from .conftest import Type

BEGIN = (
    *("nodes 5", "vms boots=never watchdog=off agents memory=16G", "boot", "settle"),
    *("vm create web on n1", "vm create db memory=8G nodes=n4,n5 on n5", "settle"),
)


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


def test_a_node_that_stays_cut_off_does_not_join_two_incidents(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN).play("agent n3 fails", "cut n3", "advance 60s", "kill n5", "advance 60s", "heal", "advance 30s")
    first, second = told(typed, "list")["incidents"]
    assert [(each["lost"], each["quorum_kept"], each["ms"] < 20_000) for each in (first, second)] == [
        ([3], True, True),
        ([5], True, True),
    ]
    assert "node 3 stops acting: quorum is lost" in told(typed, "show", first["id"])["text"]
    assert 3 not in {each["node"] for each in told(typed, "last")["timeline"]}


def test_a_dead_switch_costs_every_vm_the_time_that_it_was_suspended(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN).play("cut n1 | n2 | n3 | n4", "advance 30s", "heal", "advance 30s")
    report = told(typed, "last")
    assert (report["quorum_kept"], len(told(typed, "list")["incidents"])) == (False, 1)
    assert costs(report) == [("db", 5, 5, "running"), ("web", 1, 1, "running")]
    assert all(each["exact"] and 20_000 < each["up_ms"] - each["down_ms"] < 35_000 for each in report["vms"])


def test_an_incident_has_no_end_while_a_vm_waits(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN).play("kill n4 n5", "advance 60s")
    report = told(typed, "last")
    assert (report["ms"], costs(report)) == (None, [("db", 5, None, "lost")])
    assert "no node can take it: it may not run there (3 nodes)" in report["text"]


def test_a_node_that_comes_back_during_the_incident_is_in_its_timeline(typed: Type, store: Path) -> None:
    Chronicled(store, *BEGIN, skew_s=999).play("kill n4 n5", "advance 30s", "boot n4", "advance 60s")
    report = told(typed, "last")
    (resumed,) = [each for each in report["timeline"] if each["code"] == "vm-resumed"]
    assert resumed["node"] == 4
    assert 30_000 < resumed["ms"] == report["vms"][0]["up_ms"] <= report["ms"]


@pytest.mark.parametrize(
    ("fault", "repair"),
    [("sigstop", "sigcont"), ("daemon-kill", "daemon-start"), ("corosync-stop", "corosync-start"), ("freeze", "thaw")],
)
def test_a_master_that_fails_and_returns_is_one_incident(typed: Type, store: Path, fault: str, repair: str) -> None:
    Chronicled(store, *BEGIN).play("agent n1 fails", f"{fault} n1", "advance 40s", f"{repair} n1", "advance 40s")
    assert [(each["lost"], each["quorum_kept"]) for each in told(typed, "list")["incidents"]] == [([1], True)]
    report = told(typed, "last")
    assert 40_000 < report["ms"] < 60_000
    assert costs(report) == [("web", 1, 1, "running")]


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
