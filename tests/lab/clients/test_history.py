"""The history of a real daemon: everything that it logs is in the store, however it ends."""

import contextlib
import json
import sqlite3
import sys
from collections import Counter
from typing import Any

from lab.conftest import MakeCluster
from lab.machine import CHECKOUT
from lab.node import Node
from lab.stories import CALM, FENCING, PATIENT, assert_refused, await_settled, noted
from lab.waiting import wait_for

STORE = "/var/lib/corolistener/store.db"
KILLS = 10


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
    await_settled(cluster, node)
    wait_for(lambda: node.path(STORE).exists() and sorted(stored(node)) == sorted(logged(node)), "the store has the whole log")
    (role,) = events(node, "--code", "role")
    assert (role["fields"]["role"], role["ring"]) == ("master", role["fields"]["ring"])
    second = node.path("/etc/corolistener/corolistener.toml").read_text().replace("/run/corolistener", "/run/second")
    node.path("/etc/corolistener/second.toml").write_text(
        second if "[paths]" in second else f'{second}\n[paths]\nrun = "/run/second"'
    )
    assert "another daemon uses it" in assert_refused(node, "--config", "/etc/corolistener/second.toml", "run")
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
    await_settled(cluster, node)
    wait_for(lambda: sorted(stored(node)) == sorted(logged(node)), "the next daemon has opened the store")
    node.stop_daemon()
    assert sorted(stored(node)) == sorted(logged(node)), "without a daemon, and with its last line"
    assert events(node)[-1]["code"] == "stopped"
    assert not node.path("/var/lib/corolistener/last-words").exists()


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


OUT_OF_ORDER = """SELECT count(*)
FROM (SELECT number, row_number() OVER (PARTITION BY process ORDER BY id) AS place FROM event) AS e
WHERE number <> place"""
"""Counts events that are repeated, out of order, or after a gap."""
