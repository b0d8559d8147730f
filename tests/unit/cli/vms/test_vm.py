"""Tests the VM commands in a simulated cluster. Sockets, request handling and core are real; the ring is simulated."""

import contextlib
import json
import os
import pty
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.checks import vms
from corolistener.cli.checks.findings import Found
from corolistener.client import connect, connect_admin
from corolistener.core.protocol import unmanaged
from corolistener.daemon.node.start_guard import Guarded
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings
from corolistener.sim.runs.script import Teller
from corolistener.text import render
from corolistener.wire.control.requests import parse_vm_selection
from unit.cli.conftest import Type
from unit.cli.setup.test_config import CONF
from unit.daemon.serving import Told
from unit.daemon.simulated import Scene, simulated

WATCHED = "vms boots=never watchdog=off agents memory=16G"
BEGIN = ("nodes 3", WATCHED, "boot", "settle", "vm create web priority=5 on n1", "vm create db memory=8G on n3", "settle")


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    """Three nodes of 16 GiB: web runs on n1, where the commands are run, and db on n3."""
    with simulated(str(root / "run"), *BEGIN) as scene:
        yield scene


def vm(scene: Scene, root: Path, name: str) -> dict[str, Any]:
    with connect(str(root / "run")) as daemon:
        (found,) = daemon.request("vms", {"names": [name]})["vms"]
    return dict(found)


# -- uri


def test_the_uri_names_the_current_host(scene: Scene, typed: Type) -> None:
    assert typed("vm", "uri", "web").out == "qemu:///system\n"
    assert re.fullmatch(r"qemu\+tls://[\d.]+3/system\n", typed("vm", "uri", "db").out)


@pytest.mark.parametrize(
    ("story", "why"),
    [
        (("fault vm-hangs n3 vm-migrate", "order n1 move db n2"), "migrates to n2"),
        (("fault power-off n3",), "db is lost"),
        (("order n1 stop db", "settle", "fault power-off n3"), "its node n3 is away"),
        (("fault cut n1",), "no quorum"),
    ],
)
def test_the_uri_is_refused_with_the_reason(root: Path, typed: Type, story, why) -> None:
    begin = [each.replace(" agents", "") for each in BEGIN]
    with simulated(str(root / "run"), *begin, *story, "advance 8s"):
        done = typed("vm", "uri", "db")
    assert (done.status, done.out) == (1, "")
    assert why in done.err


# -- list and show


def test_list_and_show(typed: Type, scene: Scene) -> None:
    assert typed("vm", "list") == (
        0,
        "name  host  state    memory  protected\ndb    n3    running  8 GiB   yes\nweb   n1    running  4 GiB   yes\n",
        "",
    )
    assert typed("vm", "list", "--node", "n3").out.splitlines()[1:] == ["db    n3    running  8 GiB   yes"]
    told = json.loads(typed("vm", "list", "--json").out)
    assert (told.keys(), [each["name"] for each in told["vms"]]) == (
        {"vms", "nodes", "unmanaged", "unprotected_by_node", "others"},
        ["db", "web"],
    )
    assert json.loads(typed("vm", "show", "web", "--json").out) == told["vms"][1]
    shown = dict(line.split(":", 1) for line in typed("vm", "show", "web").out.splitlines())
    assert (shown["node"].strip(), shown["state"].strip()) == ("n1", "running")
    assert shown["needs"].strip() == "4 GiB, 1 cpus, storages: shared"


def test_columns_are_aligned_whatever_letters_a_name_has(typed: Type, scene: Scene) -> None:
    """Wide East Asian characters occupy two columns, and combining accents occupy zero."""
    names = ("Büro", "Bu\u0308ro", "日本", "ｱﾊﾞ", "a\x9b2")
    assert list(render.table([(name, "|") for name in names])) == [
        "Büro  |",
        "Bu\u0308ro  |",
        "日本  |",
        "ｱﾊﾞ   |",
        "a?2   |",
    ]
    scene.create("日本")
    assert "日本  n1    running" in typed("vm", "list").out
    assert typed("vm", "show", "日本").out.startswith("name:         日本\n")


def test_a_terminal_without_the_letters_of_a_name_shows_their_codes(scene: Scene, root: Path) -> None:
    scene.create("日本")
    command = [sys.executable, "-m", "corolistener", "--config", str(root / "corolistener.toml"), "vm", "list"]
    done = subprocess.run(command, capture_output=True, env={**os.environ, "PYTHONIOENCODING": "latin-1"}, check=True)
    assert (b"\\u65e5\\u672c" in done.stdout, done.stderr) == (True, b"")


def test_names_alone_are_for_scripts(typed: Type, scene: Scene) -> None:
    scene.create("My VM")
    scene.operators.unmanaged = lambda: [("printer", "it is not marked")]
    assert typed("vm", "list", "--names") == (0, "My VM\ndb\nweb\nprinter\n", "")
    assert typed("vm", "list", "--names", "--node", "n3") == (0, "db\n", "")
    assert typed("vm", "list", "--names", "--json").status == 2
    scene.play("kill n2 n3", "advance 5s")
    assert typed("vm", "list", "--names").out.splitlines()[0] == "My VM"


@pytest.mark.parametrize("name", ["a\u3000b", "a\u00a0b", "a\u200cb"])
def test_a_listed_name_can_be_given_to_another_command(typed, scene, name):
    scene.create(name)
    assert name in typed("vm", "list", "--names").out.split("\n")
    assert name in typed("vm", "list").out
    assert typed("vm", "show", name).status == 0


def test_what_this_node_does_not_care_for_is_listed_with_the_reason(typed: Type, scene: Scene) -> None:
    scene.operators.unmanaged = lambda: [("printer", "it is not marked")]
    assert typed("vm", "list").out.splitlines()[2].split(None, 5) == [
        *("printer", "n1", "off", "-", "no", "not protected, because it is not marked")
    ]
    done = typed("vm", "start", "printer")
    assert (done.status, "because it is not marked; `virsh start printer` on n1 starts it" in done.err) == (1, True)
    assert "--manage yes" in typed("vm", "show", "printer").err


def test_more_vms_than_one_answer_holds_are_all_listed(typed: Type, daemon: Told) -> None:
    teller = Teller()
    teller.play(["nodes 1", WATCHED, "boot", "settle", "vm create a b c on n1", "settle"])

    async def two_at_once(verb: str, args: dict[str, Any], *_: object) -> dict[str, Any]:
        return teller.w.daemons[NodeId(1)].pump.core.list_vms(parse_vm_selection({**args, "most": 2}))

    daemon.answer = two_at_once
    told = json.loads(typed("vm", "list", "--json").out)
    assert ([each["name"] for each in told["vms"]], len(told["nodes"])) == (["a", "b", "c"], 1)
    assert daemon.asked == [("vms", {}), ("vms", {"after": "b"}), ("unprotected-vms", {})]


def test_names_are_guessed(typed: Type, scene: Scene) -> None:
    for words in (("vm", "show", "wbe"), ("vm", "stop", "wbe"), ("vm", "set", "wbe", "--priority", "1")):
        assert typed(*words) == (1, "", "corolistener: no VM is named 'wbe'; did you mean 'web'?\n")
    there = "there are n1, n2 and n3"
    assert typed("drain", "n33").err == f"corolistener: there is no node 'n33'; {there}; did you mean 'n3'?\n"
    assert typed("plan", "--lose", "n1,x").err == f"corolistener: there is no node 'x'; {there}\n"
    for words in (("plan", "--lose"), ("fence",), ("drain",), ("vm", "list", "--node"), ("vm", "migrate", "web", "--to")):
        assert typed(*words, "9").err == f"corolistener: there is no node '9'; {there}\n"


@pytest.mark.parametrize("node", ["n3", "3", "03", "node 3", "Node3"])
def test_a_node_may_be_named_as_outputs_name_it(typed: Type, scene: Scene, node: str) -> None:
    assert typed("vm", "list", "--node", node).out.splitlines()[1:] == ["db    n3    running  8 GiB   yes"]


def test_what_is_not_as_it_should_be_is_said(typed: Type, scene: Scene) -> None:
    scene.play("vm create odd nodes=n1 on n1", "hang n1 vm-start-fails", "settle", "vm crash odd on n1", "vm start db on n2")
    scene.play("advance 10s")
    rows = {line.split()[0]: line for line in typed("vm", "list").out.splitlines()}
    assert "down" in rows["odd"]
    assert rows["odd"].endswith("its node cannot keep it running; see `corolistener vm show odd`")
    assert "n1: internal error, given up" in typed("vm", "show", "odd").out
    assert "in conflict: it was started by hand on n2; see" in rows["db"]
    assert "suspended on n2 as well, started by hand" in typed("vm", "show", "db").out
    told = typed("status").out
    assert "VMs:          1 down, 2 running\n" in told
    assert "error:        odd on n1 is down: its node cannot keep it running" in told


def test_status_names_who_is_in_maintenance(typed: Type, scene: Scene) -> None:
    scene.play("order n1 maintenance n3", "advance 2s")
    assert "n3 is in maintenance, but not safe to switch off: 1 VM is still there; requested by operator" in typed("status").out
    assert json.loads(typed("status", "--json").out)["vms"]["states"] == {"running": 2}


# -- plans


@pytest.mark.parametrize(
    ("locks", "planned", "shown"),
    [
        ("90s", "after 90 s at the earliest, because the storage keeps its locks that long", "lock, at most 7"),
        ("never", "NFSv3 may keep its locks", "lock, which NFSv3 does only when n3 has booted"),
    ],
)
def test_the_wait_for_a_dead_nodes_lock_is_told(typed: Type, root: Path, locks: str, planned: str, shown: str) -> None:
    with simulated(str(root / "run"), "nodes 3", f"{WATCHED} locks={locks}", *BEGIN[2:]) as scene:
        assert planned in typed("plan", "--lose", "n3").out.splitlines()[-1]
        scene.play("kill n3", "advance 20s")
        assert f"waits for the server to release n3's {shown}" in (out := typed("vm", "show", "db").out)
        assert "Failed to get" not in out
        scene.play("power n3", "advance 20s")
        assert "waits" not in typed("vm", "show", "db").out


def test_a_plan_changes_nothing_and_says_what_fits_nowhere(typed: Type, scene: Scene, root: Path) -> None:
    scene.play("vm create big memory=14G on n2", "settle")
    done = typed("plan", "--lose", "n3")
    assert (done.status, done.err) == (0, "")
    assert done.out.splitlines()[1].split()[:5] == ["db", "n3", "n1", "4", "GiB"]
    done = typed("plan", "--lose", "2")
    assert done.status == 1
    assert "big  n2    not enough memory (2 nodes)" in done.out
    assert typed("drain", "n2", "--dry-run").out.replace("drained", "lost") == done.out
    done = typed("plan", "--lose", "n1,3")
    assert (done.status, "would have no quorum" in done.out) == (1, True)
    told = json.loads(typed("plan", "--lose", "3", "--json").out)
    assert [(each["vm"], each["to"]) for each in told["placements"]] == [("db", 1)]
    assert [vm(scene, root, name)["generation"] for name in ("web", "db", "big")] == [1, 1, 1]


# -- operator requests, and waiting for their completion


NAMES = ("My VM", "Büro", "a/b", 'O\'Brien "2"', "-dash", "--", "$(x)")


@pytest.mark.parametrize("name", NAMES)
def test_every_verb_takes_every_name(typed: Type, scene: Scene, root: Path, name: str) -> None:
    scene.create(name)
    shown = typed("vm", "show", "--", name)
    assert (shown.status, shown.out.splitlines()[0]) == (0, f"name:         {name}")
    assert typed("vm", "migrate", "--to", "n2", "--", name).out.endswith(f"{name} runs on n2\n")
    assert typed("vm", "set", "--priority", "3", "--", name) == (0, f"{name} is changed\n", "")
    assert typed("vm", "relocate", "--to", "n1", "--", name).status == 0
    refused = typed("vm", "forget", "--", name)
    scene.play("hang n1 vm-shutdown")
    late = typed("vm", "stop", "--timeout", "0", "--", name)
    assert (suggested(refused.err), suggested(late.err)) == (
        ["vm", "set", "--manage", "no", *["--"] * name.startswith("-"), name],
        ["vm", "show", *["--"] * name.startswith("-"), name],
    )
    assert typed(*suggested(late.err)).status == 0
    scene.play("works n1 vm-shutdown")
    assert typed("vm", "stop", "--force", "--", name).status == 0
    assert suggested(typed("vm", "migrate", "--", name).err)[:4] == ["vm", "start", "--on", "NODE"]
    assert typed("vm", "start", "--", name).out.endswith(f"{name} runs on n1\n")


def suggested(message: str) -> list[str]:
    """Extract the command that a message suggests, and split it into arguments as a shell would."""
    program, *words = shlex.split(message.split("`")[1])
    assert program == "corolistener"
    return words


def test_a_name_that_looks_like_an_option(typed: Type, scene: Scene) -> None:
    assert typed("vm", "show", "-web") == (
        2,
        "",
        "corolistener: the following arguments are required: NAME;"
        " if '-web' is a name, write the options first, then --, then the name\n",
    )
    assert typed("vm", "set", "--order", "-1").err == "corolistener: the following arguments are required: NAME\n"
    late = typed("vm", "start", "--", "-web", "--on", "n1")
    assert late == (2, "", "corolistener: unknown option '--on'; options must be before --\n")


def test_migrate_and_relocate(typed: Type, scene: Scene, root: Path) -> None:
    assert typed("vm", "migrate", "web", "--to", "n2") == (
        0,
        "web is moving from n1 to n2\nweb is running on n1; migrates to n2\nweb runs on n2\n",
        "",
    )
    assert vm(scene, root, "web")["generation"] == 1
    done = typed("vm", "relocate", "web", "--to", "1")
    assert (done.status, done.out.splitlines()[0], done.out.splitlines()[-1]) == (
        0,
        "web is moving from n2 to n1",
        "web runs on n1",
    )
    assert "is being stopped, and will be started on n1" in done.out
    assert vm(scene, root, "web")["generation"] == 2
    assert typed("vm", "migrate", "web", "--to", "n1") == (1, "", "corolistener: web is on n1 already\n")


def test_a_migration_that_fails_says_why(typed: Type, scene: Scene, root: Path) -> None:
    scene.play("hang n1 vm-migrate-fails")
    done = typed("vm", "migrate", "web")
    assert (done.status, done.err.count("\n")) == (1, 1)
    assert done.err.startswith("corolistener: web was not moved from n1: ")
    assert (vm(scene, root, "web")["node"], vm(scene, root, "web")["state"]) == (1, "running")


def test_stop_start_and_start_elsewhere(typed: Type, scene: Scene, root: Path) -> None:
    done = typed("vm", "stop", "db")
    assert (done.status, done.out.splitlines()[0], done.out.splitlines()[-1], done.err) == (
        0,
        "db will be stopped",
        "db is off",
        "",
    )
    assert "db    n3    off      8 GiB" in typed("vm", "list").out
    done = typed("vm", "start", "db")
    assert (done.status, done.out.splitlines()[-1]) == (0, "db runs on n3")
    assert typed("vm", "stop", "db", "--force").status == 0
    done = typed("vm", "start", "db", "--on", "n2")
    assert (done.status, done.out.splitlines()[0], done.out.splitlines()[-1]) == (0, "db will start on n2", "db runs on n2")
    assert vm(scene, root, "db")["node"] == 2
    assert typed("vm", "start", "db", "--on", "3").err.startswith("corolistener: db is on n2: ")


def test_a_start_that_comes_to_nothing(typed: Type, scene: Scene) -> None:
    scene.play("hang n1 vm-start-fails", "hang n2 vm-start-fails", "hang n3 vm-start-fails", "vm stop web", "advance 5s")
    done = typed("vm", "start", "web")
    assert (done.status, done.err.count("\n")) == (1, 1)
    assert "internal error, given up" in done.err
    assert "failed to run on " in done.out + done.err


def test_what_is_not_done_in_time_goes_on(typed: Type, scene: Scene) -> None:
    scene.play("hang n3 vm-shutdown")
    done = typed("vm", "stop", "db", "--timeout", "0.2")
    assert (done.status, done.out) == (3, "db will be stopped\ndb is running on n3; is being stopped\n")
    assert done.err == (
        "corolistener: not done after 0.2 s, still in progress: db is running on n3; is being stopped; "
        "`corolistener vm show db` shows details\n"
    )
    assert typed("vm", "start", "web", "--no-wait") == (0, "web was running already on n1\n", "")


def test_who_stops_waiting_stops_nothing_else(scene: Scene, root: Path) -> None:
    scene.play("hang n3 vm-shutdown")
    command = [sys.executable, "-m", "corolistener", "--config", str(root / "corolistener.toml"), "vm", "stop", "db"]
    interruptible = ["env", "--default-signal=INT", *command]  # background jobs inherit an ignored SIGINT, so reset it
    process = subprocess.Popen(interruptible, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None
        assert [process.stdout.readline(), process.stdout.readline()] == [
            "db will be stopped\n",
            "db is running on n3; is being stopped\n",
        ]
        process.send_signal(signal.SIGINT)
        _, err = process.communicate(timeout=60)
    finally:
        process.kill()
        process.wait()
    assert (process.returncode, err.count("\n")) == (130, 1)
    assert err.startswith("corolistener: stopped waiting, but the operation continues: db is running on n3")
    scene.play("works n3 vm-shutdown", "advance 60s")
    assert vm(scene, root, "db")["on"] is False


def test_on_a_terminal_progress_is_one_line(scene: Scene, root: Path) -> None:
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "corolistener", "--config", str(root / "corolistener.toml"), "vm", "migrate", "web"]
    with subprocess.Popen(command, stdout=theirs, stderr=subprocess.PIPE, env={**os.environ, "TERM": "xterm"}) as running:
        os.close(theirs)
        written = b""
        with contextlib.suppress(OSError):  # the end of a terminal's output is an error
            while True:
                written += os.read(ours, 65536)
        os.close(ours)
        assert running.communicate(timeout=120) == (None, b"")
    assert running.returncode == 0
    assert written.startswith(b"web is moving from n1 to n2\r\n")
    assert b" 0:00 web is running on n1" in written
    assert written.endswith(b"\x1b[2Kweb runs on n2\r\n"), "the last line replaces the bar"


def test_wishes_reach_the_node_that_has_the_vm(typed: Type, scene: Scene) -> None:
    words = ("--priority", "9", "--order", "-1", "--together", "shop,mail", "--apart", "", "--nodes", "n1,3", "--manage", "yes")
    assert typed("vm", "set", "db", *words) == (0, "db is changed\nnode 3 is n3\n", "")
    (action,) = [what for _, node, what in scene.teller.w.told if type(what).__name__ == "EditVm" and node == 3]
    policy = action.policy  # type: ignore[union-attr]
    assert (policy.priority, policy.start_order, policy.managed, policy.nodes) == (9, -1, True, {1, 3})
    assert (policy.together, policy.apart) == ({"shop", "mail"}, frozenset())
    assert typed("vm", "set", "db", "--nodes", "any").status == 0
    assert "nothing to change" in typed("vm", "set", "db").err
    assert typed("vm", "set", "db", "--together", "a/b").status == 2
    scene.play("hang n3 vm-edit-fails")
    assert typed("vm", "set", "db", "--priority", "1") == (1, "", "corolistener: n3: internal error\n"), "n3 has it"


def test_wishes_that_contradict_each_other_are_refused_when_they_are_said(typed: Type, scene: Scene) -> None:
    own = "corolistener: web cannot be together with the VMs of group shop and apart from them\n"
    assert typed("vm", "set", "web", "--together", "shop,mail", "--apart", "shop") == (1, "", own)
    assert typed("vm", "set", "ghost", "--manage", "yes", "--together", "g", "--apart", "g").err.startswith(
        "corolistener: ghost cannot"
    )
    assert "cannot be combined" in typed("vm", "set", "web", "--manage", "no", "--priority", "3").err
    assert scene.node.log.lines == [
        ("request", {"verb": "vm-set", "uid": "0", "pid": str(os.getpid()), "vm": vm}) for vm in ("web", "ghost")
    ]


def test_a_vm_of_this_node_comes_under_our_care(typed: Type, scene: Scene) -> None:
    asked = []

    async def edit(name: str, policy: object) -> None:
        asked.append((name, policy))

    scene.operators.unmanaged, scene.operators.edit = (lambda: [("printer", "it is not marked")]), edit  # type: ignore[assignment]
    assert typed("vm", "set", "printer", "--manage", "yes") == (0, "printer is changed\n", "")
    assert [(name, policy.managed) for name, policy in asked] == [("printer", True)]  # type: ignore[attr-defined]
    assert typed("vm", "set", "ghost", "--manage", "yes").err.startswith("corolistener: no protected VM is named ghost")


LOCAL_BACKING_FILE = "not on shared storage: /var/lib/libvirt/images/base.qcow2"


@pytest.mark.parametrize("verb", ["show", "migrate"])
def test_a_vm_with_a_local_file_is_advised_to_move_it(typed: Type, scene: Scene, verb: str) -> None:
    scene.operators.unmanaged = lambda: [("printer", LOCAL_BACKING_FILE)]
    done = typed("vm", verb, "printer")
    assert done.status == 1
    assert "base.qcow2 is not on shared storage; move that disk or backing file to the shared storage" in done.err
    assert "--manage" not in done.err


@pytest.mark.parametrize("why", [LOCAL_BACKING_FILE, unmanaged.LET_GO])
def test_manage_yes_says_that_a_local_file_keeps_the_vm_unmanaged(typed: Type, scene: Scene, why: str) -> None:
    readings = [why, why, LOCAL_BACKING_FILE]

    async def edit(name: str, policy: object) -> None:
        assert name == "printer"

    scene.operators.unmanaged = lambda: [("printer", readings.pop(0) if readings else LOCAL_BACKING_FILE)]
    scene.operators.edit = edit
    done = typed("vm", "set", "printer", "--manage", "yes")
    assert done.status == 0
    assert done.out.startswith("printer is still not protected, because /var/lib/libvirt/images/base.qcow2 is not on")


@pytest.mark.parametrize("words", ["start new", "restart new", "show new", "set new --manage yes"])
def test_a_vm_that_is_only_defined_is_started_with_virsh(typed: Type, scene: Scene, words: str) -> None:
    scene.operators.unmanaged = lambda: [("new", "")]
    done = typed("vm", *words.split())
    assert done.status == 1
    assert re.search("`virsh start new` on (n1|its host)", done.err)


# -- nodes


def test_drain_and_maintenance(typed: Type, scene: Scene, root: Path) -> None:
    done = typed("drain", "n3")
    assert (done.status, done.err) == (0, "")
    assert done.out.splitlines() == [
        "n3 no longer accepts VMs, and its VMs are being moved off",
        *[line for line in done.out.splitlines() if line.startswith("1 of 1 VM left on n3")],
        "n3 is drained, and safe to switch off",
    ]
    assert vm(scene, root, "db")["node"] == 2
    assert "does not fit on n3: n3 takes no VMs now" in typed("vm", "migrate", "db", "--to", "n3").err
    assert typed("maintenance", "n3", "off") == (0, "n3 is given VMs again\n", "")
    assert typed("maintenance", "3", "off").err == "corolistener: n3 is not in maintenance\n"
    assert typed("maintenance", "3", "on").out.endswith("n3 is in maintenance, and safe to switch off; it is given no VMs\n")


def test_nodes_are_listed_with_their_room_for_vms(typed: Type, scene: Scene, root: Path) -> None:
    (root / "corosync.conf").write_text(CONF % (3, 99))
    scene.play("vm create big memory=17G on n2", "settle", "order n1 maintenance n3", "advance 2s")
    assert typed("node", "list") == (
        0,
        "id  name  address   priority  replication  memory  free    VMs  gets VMs\n"
        "2   a     10.0.0.1  99        on           16 GiB  -1 GiB  1    yes\n"
        "4   -     10.0.0.2  7         -            -       -       -    -\n"
        "1   n1    -         -         -            16 GiB  12 GiB  1    yes\n"
        "3   n3    -         -         -            16 GiB  8 GiB   1    no: in maintenance\n",
        "",
    )
    told = {each["id"]: each for each in json.loads(typed("node", "list", "--json").out)}
    assert (told[2]["address"], told[2]["free_mib"], told[3]["address"], told[3]["why"]) == (
        "10.0.0.1",
        -1024,
        None,
        "maintenance",
    )
    scene.play("agent n1 fails", "cut n1 | n2 n3", "advance 20s")
    done = typed("node", "list")
    assert done.err == f"corolistener: {render.NO_QUORUM}\n", "completion reads only nodes on standard output"
    assert [line.split("  ")[-1] for line in done.out.splitlines()[1:]] == [
        *("no: it is not here", "-", "no: this node has no quorum", "no: it is not here")
    ]


def test_a_drain_says_what_cannot_go(typed: Type, scene: Scene) -> None:
    scene.play("vm create big memory=14G on n2", "settle")
    done = typed("drain", "n2")
    why = "1 VM is left on n2; big: not enough memory (2 nodes)"
    assert (done.status, done.err) == (1, f"corolistener: {why}; the cluster will retry\n")


def test_a_drain_ends_with_the_reason_if_migrations_fail_again(typed: Type, scene: Scene) -> None:
    scene.play("hang n1 vm-migrate-fails")
    done = typed("drain", "n1")
    assert (done.status, "; web: " in done.err, done.err.endswith("; the cluster will retry\n")) == (1, True, True), done.err


def test_the_next_drain_does_not_repeat_the_reason(typed: Type, scene: Scene) -> None:
    scene.play("hang n1 vm-migrate-fails")
    assert "web: it could not be moved: " in typed("drain", "n1").err
    assert "it could not be moved" in typed("vm", "list").out
    scene.play("works n1 vm-migrate-fails")
    done = typed("drain", "n1")
    assert (done.status, done.err, "could not" in done.out + typed("vm", "list").out) == (0, "", False)


def test_a_program_gets_the_result_only_if_it_waits(scene: Scene, root: Path) -> None:
    told: list[dict[str, Any]] = []
    with connect_admin(str(root / "run"), 60) as daemon:
        assert daemon.request("vm-move", {"vm": "web", "to": 2, "wait_ms": 600_000}, told.append) == {"node": 2, "done": True}
        assert [each for each in told if each["code"] != "waiting"] == [{"code": "accepted", "node": 2}]
        scene.play("hang n2 vm-migrate-fails", "hang n3 vm-shutdown")
        with pytest.raises(RequestRefused, match="web was not moved from n2: ") as failed:
            daemon.request("vm-move", {"vm": "web", "wait_ms": 600_000})
        assert failed.value.code == "failed"
        assert daemon.request("vm-move", {"vm": "web", "to": 1}) == {"node": 1}
        assert daemon.request("vm-stop", {"vm": "db", "wait_ms": 0}) == {"node": 3, "done": False}
        for wrong in (-1, 10**9 + 1, "5", True):
            with pytest.raises(RequestRefused, match="wait_ms: Expected `int`"):
                daemon.request("vm-start", {"vm": "db", "wait_ms": wrong})


def test_a_daemon_that_reports_no_result_is_polled(typed: Type, scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    order = scene.operators.submit_to_master
    monkeypatch.setattr(scene.operators, "submit_to_master", lambda request, body: order(request._replace(args={}), body))
    assert typed("vm", "migrate", "web", "--to", "n2").out.endswith("web runs on n2\n")
    assert typed("vm", "stop", "web").out.endswith("web is off\n")
    assert typed("vm", "start", "web").out.endswith("web runs on n2\n")
    assert typed("drain", "n2").out.endswith("n2 is drained, and safe to switch off\n")
    scene.play("hang n3 vm-migrate-fails")
    assert typed("vm", "migrate", "db").status == 1
    scene.play("order n1 maintenance n1", "advance 2s")
    assert typed("drain", "n3").status == 1


def test_what_a_vm_needs_is_known_before_its_node_is_lost(typed: Type, scene: Scene, root: Path) -> None:
    scene.play("lacks n2 bridge:vmbr9", "vm create big needs=bridge:vmbr9 memory=1G on n1", "settle")
    shown = typed("vm", "show", "big").out
    assert "cannot start: on n2 without bridge vmbr9\n" in shown
    assert "not protected" not in shown
    done = typed("vm", "migrate", "big", "--to", "n2")
    way = "choose another node, or remove that obstacle"
    assert done.err == f"corolistener: big does not fit on n2: missing there: bridge vmbr9; {way}\n"
    scene.play("lacks n3 bridge:vmbr9", "advance 2s")
    assert "not protected, because no other node has bridge vmbr9" in typed("vm", "list").out
    assert "big  n1    missing there: bridge vmbr9 (2 nodes)" in typed("plan", "--lose", "n1").out
    assert "warning:      big on n1 is not protected: no other node has" in typed("status").out
    scene.play("lacks n1 bridge:vmbr7", "advance 2s")
    with connect_admin(str(root / "run")) as daemon:
        (found,) = vms.check_vm_requirements(Found(Settings(), None, None, None, fetch_diagnosis(daemon.request)))
    assert "there is no bridge vmbr7" in found.text
    done = typed("drain", "n1")
    assert (done.status, "big: missing there: bridge vmbr9 (2 nodes)" in done.err) == (1, True)


def test_fence_waits_for_the_proof(typed: Type, scene: Scene) -> None:
    assert typed("fence", "n3").err == "corolistener: n3 is here: only a node that is lost is fenced\n"
    scene.play("agent n3 fails", "kill n3", "advance 5s")
    done = typed("fence", "n3", "--timeout", "1")
    said = "its fence agent failed: n1: exit 1: connection refused"
    assert (done.status, f"n3 is not proven to be off yet; {said}" in done.out) == (3, True)
    assert f"waiting for proof that its lost node runs no VMs; {said}" in typed("vm", "list").out
    assert said in typed("status").out
    scene.play("agent n3 works")
    done = typed("fence", "n3")
    assert (done.status, done.out.splitlines()[-1]) == (0, "n3 runs nothing: its fence agent switched it off")


# -- without a quorum, in a panic, and for hooks


def test_without_a_quorum_nothing_is_ordered(typed: Type, scene: Scene) -> None:
    scene.play("agent n1 fails", "cut n1 | n2 n3", "advance 20s")
    for words in (("vm", "stop", "web"), ("drain", "3"), ("maintenance", "3", "on")):
        way = "`corolistener status` shows the way on"
        assert typed(*words) == (1, "", f"corolistener: this partition has no quorum; nothing was changed; {way}\n")
    assert "nothing can be planned" in typed("plan", "--lose", "3").err
    rows = {line.split()[0]: line for line in typed("vm", "list").out.splitlines()}
    assert ("suspended" in rows["web"], "in-doubt" in rows["db"]) == (True, True)


def test_in_a_panic_every_verb_says_so(typed: Type, scene: Scene) -> None:
    scene.play("panic n1 smoke", "advance 2s")
    for status, *words in ((0, "vm", "list"), (1, "plan", "--lose", "3"), (0, "drain", "3", "--dry-run")):
        assert (typed(*words).status, typed(*words).err.startswith("corolistener: PANIC since")) == (status, True)
    done = typed("vm", "start", "web")
    assert (done.status, done.out, done.err.splitlines()[-1]) == (
        1,
        "",
        "corolistener: the cluster is in panic mode: run `corolistener recover` first",
    )


def test_hooks_ask_whether_a_start_here_is_lawful(scene: Scene, root: Path) -> None:
    with connect(str(root / "run")) as daemon:
        assert daemon.request("may-start", {"vm": "web"}) == {"may": True, "why": ""}
        assert daemon.request("may-start", {"vm": "nobodys"}) == {"may": True, "why": ""}
        assert daemon.request("may-start", {"vm": "db"}) == {
            "may": False,
            "why": "db belongs on n3; `corolistener vm migrate --to NODE db` moves it",
        }
        assert not daemon.request("may-start", {"vm": "renamed", "uuid": "uuid-of-db"})["may"]
        scene.operators.guarded = Guarded(root, bytes, scene.node.log)
        scene.operators.guarded._users = {"/db.img": ("db",)}
        assert not daemon.request("may-start", {"vm": "rescue", "disks": ["/db.img"]})["may"]
        for verb in ("vm-stop", "fence", "maintenance"):
            with pytest.raises(RequestRefused) as refused:
                daemon.request(verb, {"vm": "web", "node": 3})
            assert refused.value.code == "not-permitted"
    refusals = ["db", "renamed", "rescue"] if os.geteuid() == 0 else []  # only root's questions are logged
    assert [(code, fields["vm"]) for code, fields in scene.node.log.lines] == [("vm-start-refused", vm) for vm in refusals]
    scene.node.log.lines.clear()
    with connect_admin(str(root / "run")) as daemon:
        assert daemon.request("vm-start", {"vm": "web"}) == {"node": 1}
    assert [fields["verb"] for _, fields in scene.node.log.lines] == ["vm-start"]
