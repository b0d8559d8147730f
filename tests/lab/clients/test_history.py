"""The history of a real daemon: everything that it logs is in the store, however it ends."""

import contextlib
import json
import os
import sqlite3
import sys
import time
from collections import Counter
from datetime import UTC, datetime
from typing import Any

from lab import postgres
from lab.audit import why_answers
from lab.conftest import MakeCluster
from lab.machine import CHECKOUT
from lab.membership.test_watched import kill_service
from lab.node import Node
from lab.stories import CALM, FENCING, PATIENT, QUICK, noted, refused, settled
from lab.vm_stories import vms
from lab.waiting import wait_for

STORE = "/var/lib/corolistener/store.db"
KILLS = int(os.environ.get("COROLISTENER_KILLS", "40"))
AWAY_S = float(os.environ.get("COROLISTENER_AWAY_S", "0"))
"""At full size, the stories have 200 kills, and 60 s without the database."""


def events(node: Node, *options: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in node.cli("events", "--local", "--json", *options).stdout.splitlines()]


def logged(node: Node) -> list[tuple[str, str]]:
    """Return time and code of each line of the log file."""
    return [(line.split()[0], line.split()[2]) for line in node.log_lines()]


def stored(node: Node) -> list[tuple[str, str]]:
    return [(each["time"], each["code"]) for each in events(node)]


def test_everything_that_is_logged_is_an_event(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(daemons=True, settings={"fencing": FENCING["fencing"] | PATIENT}, **CALM)
    node = cluster.nodes[0]
    settled(cluster, node)
    wait_for(lambda: node.path(STORE).exists() and sorted(stored(node)) == sorted(logged(node)), "the store has the whole log")
    (role,) = events(node, "--code", "role")
    assert (role["fields"]["role"], role["ring"]) == ("master", role["fields"]["ring"])
    second = node.path("/etc/corolistener/corolistener.toml").read_text().replace("/run/corolistener", "/run/second")
    node.path("/etc/corolistener/second.toml").write_text(
        second if "[paths]" in second else f'{second}\n[paths]\nrun = "/run/second"'
    )
    assert "another daemon uses it" in refused(node, "--config", "/etc/corolistener/second.toml", "run")
    assert len(noted(node, "started")) == 1
    saved = [node.cli("journal", "save", option).stdout.strip() for option in ("--redact", "--no-redact")]
    listed = json.loads(node.cli("journal", "list", "--json").stdout)["journals"]
    assert [(each["path"], each["redacted"]) for each in listed] == [(saved[0], True), (saved[1], False)]
    assert node.cli("replay", saved[0]).stdout.endswith("all decided as they were\n")
    assert {"action": "HoldAddress", "reason": "elected"} in [each["fields"] for each in events(node, "--details")]
    wait_for(lambda: sorted(stored(node)) == sorted(logged(node)), "the store has these requests")
    node.kill_daemon()
    wait_for(lambda: node.exits("daemon"), "it has ended")
    node.start_daemon()
    settled(cluster, node)
    wait_for(lambda: sorted(stored(node)) == sorted(logged(node)), "the next daemon has opened the store")
    node.stop_daemon()
    assert sorted(stored(node)) == sorted(logged(node)), "without a daemon, and with its last line"
    assert events(node)[-1]["code"] == "stopped"
    assert not node.path("/var/lib/corolistener/last-words").exists()


def test_any_node_shows_the_events_of_all_that_can_be_reached(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(daemons=True, settings=FENCING, **QUICK)
    first, second, third = cluster.nodes
    settled(cluster, first)
    wait_for(lambda: all(stored(node) for node in cluster.nodes), "every node has a store")
    whole = third.cli("events", "--all", "--json")
    assert {each["node"] for each in map(json.loads, whole.stdout.splitlines())} == {node.nodeid for node in cluster.nodes}
    assert whole.stderr == ""
    first.power_off()
    settled(cluster, second, [second, third])
    left = third.cli("events", "--all", "--json", check=False)
    found = [json.loads(line) for line in left.stdout.splitlines()]
    assert (left.returncode, {each["node"] for each in found}) == (1, {second.nodeid, third.nodeid})
    assert [line for line in left.stderr.splitlines() if f"the records of {first.name} are out of reach: " in line]
    assert [each["time"] for each in found] == sorted(each["time"] for each in found)
    assert any((each["node"], each["code"], each["fields"].get("role")) == (second.nodeid, "role", "master") for each in found)


def test_a_daemon_that_is_killed_at_random_points_loses_no_line_of_its_log(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(nodes=1, settings=FENCING, **CALM)
    (node,) = cluster.nodes
    node.run(["mount", "--mkdir", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run/corolistener"])  # as on a real host
    node.run([sys.executable, "-P", str(CHECKOUT / "tests/lab/killer.py"), str(KILLS)], timeout=30 * KILLS)
    node.start_daemon()
    wait_for(lambda: len(noted(node, "started")) == KILLS + 1, "every daemon has started")
    wait_for(lambda: node.cli("events", "--since", "0s", check=False).returncode == 0, "the store opens")
    wait_for(lambda: not Counter(logged(node)) - Counter(stored(node)), "the store has every line of the log")
    with contextlib.closing(sqlite3.connect(node.path(STORE))) as store:
        assert store.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert store.execute(OUT_OF_ORDER).fetchall() == [(0,)]
    assert len(events(node, "--code", "started")) == KILLS + 1


def test_a_node_becomes_master_while_the_disk_of_its_store_is_full(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(nodes=1, settings={**FENCING, "store": {"url": "sqlite:////run/small/store.db"}}, **CALM)
    (node,) = cluster.nodes
    node.run(["mount", "--mkdir", "-t", "tmpfs", "-o", "mode=755,size=8m", "tmpfs", "/run/small"])
    node.run(["fallocate", "--length", "8m", "/run/small/ballast"])
    node.start_daemon()
    settled(cluster, node)
    wait_for(lambda: noted(node, "events-not-stored"), "the log says that the disk is full")
    node.run(["rm", "/run/small/ballast"])
    wait_for(lambda: noted(node, "events-stored-again") and sorted(stored(node)) == sorted(logged(node)), "nothing is lost")


OUT_OF_ORDER = """SELECT count(*)
FROM (SELECT number, row_number() OVER (PARTITION BY process ORDER BY id) AS place FROM event) AS e
WHERE number <> place"""
"""Counts events that are repeated, out of order, or after a gap."""


def incident(node: Node) -> dict[str, Any]:
    done = node.cli("incident", "last", "--json", check=False)
    return dict(json.loads(done.stdout or "{}"))


def test_the_postgresql_of_the_store_is_away_during_a_takeover(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(settings=FENCING, **QUICK)
    first, second, third = cluster.nodes
    postgres.found(third)
    postgres.hook(third, "promote")
    for node in cluster.nodes:
        node.write_settings(**FENCING, store={"url": f"postgresql+psycopg2://postgres@{third.address}/postgres"})
    cluster.start_daemons()
    settled(cluster, first)
    wait_for(lambda: postgres.sql(third, "SELECT count(DISTINCT node) FROM event", check=False) == "3", "all nodes write")
    postgres.hook(third, "kill")
    back = time.monotonic() + AWAY_S
    first.cut()
    settled(cluster, second, [second, third])
    wait_for(lambda: noted(second, "events-not-stored"), "the new master says that its events wait")
    wait_for(lambda: incident(second).get("lost") == [first.nodeid], "the waiting events tell the incident")
    time.sleep(max(0, back - time.monotonic()))
    first.heal()
    postgres.hook(third, "promote")

    def complete(node: Node) -> bool:
        arrived = postgres.sql(third, f"SELECT code FROM event WHERE node = {node.nodeid} AND severity <> 'DEBUG'")
        return bool(noted(node, "events-stored-again")) and Counter(arrived.split()) == Counter(
            code for _, code in logged(node)
        )

    wait_for(lambda: all(map(complete, cluster.nodes)), "the database has the logs of all nodes", every=0.5)
    assert postgres.sql(third, OUT_OF_ORDER) == "0"
    assert {each["node"] for each in incident(first)["timeline"]} == {node.nodeid for node in cluster.nodes}


def test_two_of_five_nodes_die_and_every_node_tells_the_same_incident(machine_can: None) -> None:
    """The master loses its power. Another node is cut off while its libvirtd hangs, so its watchdog resets it."""
    with vms(5, dogs=True, timers=QUICK, fencing={"agent": None}) as made:
        n1, n2, n3, n4, n5 = made.cluster.nodes
        settled(made.cluster, n1)
        made.start("web", n1)
        made.start("db", n5)
        n5.hypervisor.pause()
        n5.cut()
        n1.power_off()
        homes = {name: made.runs_on(name, n2, n3, n4) for name in ("db", "web")}

        def told(node: Node, silent: int) -> dict[str, Any]:
            def whole() -> dict[str, Any]:
                found = incident(node)
                return found if found.get("ms") and str(found["missing"]).count("out of reach") == silent else {}

            return wait_for(whole, f"{node.name} tells the whole incident")

        wait_for(lambda: why_answers(made.cluster) == 1 + 5 + 2, "the audit after each story really asks")
        early = told(n3, silent=2)
        assert early["lost"] == [1, 5]
        assert {each["vm"]: each["node"] for each in early["vms"]} == {name: node.nodeid for name, node in homes.items()}
        wait_for(
            lambda: "running" in n3.cli("why", "vm", "web", "--at", "0s", check=False).stdout,
            "the store has the VM's new state",
        )
        away = datetime.now(UTC).isoformat()
        for node in (n1, n5):
            node.power_off()
            node.dog = None  # on a busy machine, a start can take longer than its 4 s
            node.power_on(start=True)
        wait_for(lambda: incident(n5).get("last_words"), "the reset node has told its last words")
        report = told(n1, silent=0)
        wait_for(lambda: len({json.dumps(told(node, silent=0)) for node in made.on}) == 1, "all nodes tell the same")
        assert (report["id"], report["vms"]) == (early["id"], early["vms"])
        assert [(each["node"], each["fields"]["why"].split()[0]) for each in report["last_words"]] == [(5, "watchdog-starves")]
        assert report["missing"] == ["n1 has no record of its own failure, so the cause is not known"]
        texts = [each["text"] for each in report["summary"]]
        assert {"n2 holds the cloud IP", "n2 runs the service", "n5 runs nothing: its watchdog has reset it by now"} <= {*texts}
        wanted = (f"web is running on {homes['web'].name}", "because n1 was lost")
        wait_for(
            lambda: all(map(n1.cli("why", "vm", "web", "--at", away, check=False).stdout.__contains__, wanted)),
            "n1 asks the others",
        )
        wait_for(lambda: "went down: watchdog-starves" in n2.cli("why", "node", "n5").stdout, "`why` has the last words")


def test_a_dead_service_and_a_loss_of_all_power_are_incidents(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(daemons=True, settings={"fencing": FENCING["fencing"] | PATIENT}, **CALM)
    n1, _, n3 = cluster.nodes
    settled(cluster, n1)

    def ended(kind: str) -> dict[str, Any]:
        found = incident(n3)
        return found if found.get("ms") and found["failures"][0]["kind"] == kind else {}

    kill_service(n1)
    report = wait_for(lambda: ended("duty"), "the repair ends the incident", every=0.5)
    assert [(each["was"], each["node"]) for each in report["manager"]] == [(1, 1)]
    assert (report["vms"], report["missing"]) == ([], [])
    for node in cluster.nodes:
        node.power_off()
    for node in cluster.nodes:
        node.power_on(start=True)
    report = wait_for(lambda: ended("power"), "the loss of power is an incident", 120, every=0.5)
    assert (report["lost"], [each["up_ms"] > 0 for each in report["manager"]]) == ([1, 2, 3], [True])
    assert len(n1.cli("events", "--all", "--code", "incident-loss").stdout.splitlines()) >= 2, "each node of the first quorum"
    assert len(json.loads(n1.cli("incident", "list", "--json").stdout)["incidents"]) == 2
