"""`hooks list`, `hooks run`, and the hooks that talk to the manager, with a stand-in for mgrctl."""

import io
import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.checks import vmmanager as check_vmmanager
from corolistener.cli.checks import vms as check_vms
from corolistener.cli.checks.findings import Found
from corolistener.cli.hooks.vmmanager import Host, allowed_hosts
from corolistener.settings.schema import Locks, Paths, Service, Settings, Vmmgr, Vms, shipped_hook_path
from unit.cli.conftest import Type, Typed
from unit.cli.setup.test_config import CONF
from unit.daemon.serving import Told


@pytest.fixture(autouse=True)
def machine(root: Path) -> None:
    shutil.copy(Path(__file__).parents[3] / "lab/mgrctl", root)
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
        ("add 2 ip=10.0.0.7", 1, "a has the id 2 and the address 10.0.0.1"),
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
    assert allowed_hosts(listed, members) == [Host(1, 3, 9), Host(2, 0, None)]


def placed(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch, **places: int) -> Typed:
    (root / "mgrctl.nodes").write_text("id=11 name=rack one ip=10.0.0.1\nid=12 name=n2 ip=10.9.9.9\n")
    nodes = [{"id": node, "name": f"n{node}", "address": f"10.0.0.{node}"} for node in (1, 2, 3)]
    facts = {"vms": [{"name": name, "node": node} for name, node in places.items()], "nodes": nodes}
    monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps(facts)))
    return typed("hooks", "placed")


def test_only_wrong_records_are_corrected(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (root / "mgrctl.vms").write_text("id=1 name=a hostnode=rack one\nid=2 name=b hostnode=11\nid=3 name=c hostnode=12\n")
    assert placed(typed, root, monkeypatch, a=1, b=2, c=2, unknown=1) == (0, "", "")
    edits = [line for line in (root / "mgrctl.calls").read_text().splitlines() if "edit" in line]
    assert edits == ["-m vmmgr vm.edit elid=2 hostnode=12 sok=ok"]


def test_a_record_that_stays_wrong_fails_the_call(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert placed(typed, root, monkeypatch, a=1).status == 75
    (root / "mgrctl.vms").write_text("id=1 name=a hostnode=11\nid=2 name=b hostnode=11\n")
    done = placed(typed, root, monkeypatch, a=3, b=2)
    assert (done.status, "1 of 2 VMs: a is on n3: the manager lists no node" in done.err) == (75, True)
    assert "name=b hostnode=12" in (root / "mgrctl.vms").read_text()
    (root / "mgrctl.deaf").touch()
    assert "`vm.edit` did not change hostnode" in placed(typed, root, monkeypatch, b=1).err


@pytest.mark.parametrize(
    ("service", "other", "level", "said"),
    [
        ({}, {}, "error", "both VMmanager and corolistener would relocate"),
        ({"placed": "/p"}, {}, "error", "does not load its database replica"),
        ({"placed": "/p", "moved": shipped_hook_path("moved")}, {}, "error", "does not load its database replica"),
        ({"placed": "/p", "moved": "/m"}, {}, "ok", "only corolistener relocates"),
        ({"placed": "/p", "moved": "/m"}, {"locks": Locks("/run")}, "error", "looks for the lock files in /tmp"),
        ({"placed": "/p", "relocate": "/r"}, {}, "ok", "only VMmanager relocates"),
        ({"relocate": "/r"}, {}, "warning", "is not told where VMs have moved"),
        ({}, {"vms": Vms()}, "warning", "no VM is suspended without quorum"),
    ],
)
def test_check_allows_only_one_to_relocate(
    root: Path, monkeypatch: pytest.MonkeyPatch, service: dict[str, Any], other: dict[str, Any], level: str, said: str
) -> None:
    monkeypatch.setattr(check_vms, "libvirt_hook_path", lambda _: str(root / "hook"))
    fixed = {"vmmgr": Vmmgr(mgrctl=str(root / "mgrctl")), "paths": Paths(run=str(root / "run")), "vms": Vms("qemu:///system")}
    found = Found(Settings(str(root / "corolistener.toml"), service=Service(**service), **(fixed | other)), None, None)
    [finding] = check_vmmanager.check_integration(found)
    assert (finding.level, said in finding.text) == (level, True)
    (root / "hook").unlink()
    assert any("libvirt's hook" in each.text for each in check_vmmanager.check_integration(found)) == ("vms" not in other)
    (root / "mgrctl").unlink()
    assert not list(check_vmmanager.check_integration(found))
