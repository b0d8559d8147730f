"""`hooks list`, `hooks run`, and the hooks that talk to the manager, with a stand-in for mgrctl."""

import json
import shutil
from pathlib import Path

import pytest
from daemon.serving import Told

from corolistener.cli.hooks.vmmanager import Host, hosts

from .conftest import Type
from .test_config import CONF


@pytest.fixture(autouse=True)
def machine(root: Path) -> None:
    shutil.copy(Path(__file__).parents[1] / "lab/mgrctl", root)
    (root / "corosync.conf").write_text(CONF % (3, 99) + "ihttpd {\ncount: 1\nport0: 1500\n}\n")
    (root / "hook").write_text(f"#!/bin/sh\ncat >{root}/called\nexit 3\n")
    (root / "hook").chmod(0o755)
    with (root / "corolistener.toml").open("a") as file:
        file.write(f'mgrctl = "{root}/mgrctl"\n[service]\nhook = "{root}/hook"\nmoved = "{root}/missing"\n')


def test_the_list_shows_which_hooks_can_be_run(typed: Type) -> None:
    done = typed("hooks", "list")
    rows = " ".join(done.out.split())
    assert done.status == 1
    assert all(row in rows for row in ("service ready", "database not used", "moved does not exist"))


def test_only_harmless_calls_are_made(typed: Type, root: Path, daemon: Told) -> None:
    assert "COROLISTENER_PORTS=1500\n" in typed("hooks", "run", "service", "start", "--dry-run").out
    assert "only the daemon may call" in typed("hooks", "run", "service", "start").err
    assert "'start'" in typed("hooks", "run", "service", "strat").err
    assert "[database] directory is not set" in typed("hooks", "run", "database").err
    assert not (root / "called").exists()
    assert typed("hooks", "run", "service").status == 3
    shown = typed("hooks", "run", "service", "--dry-run").out.partition("standard input: ")[2]
    assert (root / "called").read_text() == shown
    assert json.loads(shown)["mgrctl"] == f"{root}/mgrctl"


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        ("edit 2", [("node-edit", {"id": 2, "priority": 7})]),
        ("edit 2 replication=off name=a", [("node-edit", {"id": 2, "replication": "off"})]),
        ("add 9", [("node-add", {"id": 9, "address": "10.0.0.9", "replication": "off"})]),
        ("remove 2", [("node-remove", {"id": 2})]),
        ("add 2 ip=10.0.0.1 priority=99", []),
        ("remove 9", []),
    ],
)
def test_only_a_difference_is_requested(typed: Type, root: Path, daemon: Told, words: str, asked: list[object]) -> None:
    lines = "id=2 name=rack one ip=10.0.0.1 priority=7 replication=on\nid=9 ip=10.0.0.9 priority= replication=off \n"
    (root / "mgrctl.nodes").write_text(lines)
    done = typed("hooks", "node-changed", *words.split())
    assert daemon.asked == asked
    assert asked or done.status == 0


@pytest.mark.parametrize(
    ("words", "status", "why"),
    [
        ("edit 2", 75, "the panel does not answer"),
        ("edit 2 priority=1", 75, "no daemon"),
        ("edit 2 priority=high", 1, "expected a whole number"),
        ("edit 2 prio=1", 1, "unknown key"),
        ("edit 9 priority=1", 1, "not in the nodelist"),
        ("add 2 ip=10.0.0.7", 1, "has the address 10.0.0.1"),
    ],
)
def test_a_change_that_is_not_made_gets_one_line(typed: Type, words: str, status: int, why: str) -> None:
    done = typed("hooks", "node-changed", *words.split())
    assert (done.status, done.err.count("\n")) == (status, 1)
    assert why in done.err


def test_only_members_that_the_manager_allows_get_vms() -> None:
    members = [{"id": node, "name": f"n{node}", "address": f"10.0.0.{node}"} for node in range(1, 5)]
    listed = [
        {"ip": "10.0.0.1", "countvm": "3", "maxvmcount": "9"},
        {"name": "n2"},
        {"name": "n3", "active": "off"},
        {"name": "x"},
    ]
    assert hosts(listed, members) == [Host(1, 3, 9), Host(2, 0, None)]
