"""A cluster with VMs is upgraded: node by node from the previous protocol level, and cold from earlier releases.

tests/released/test_stored.py opens what each release has stored.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from released.trees import last_refused_release, oldest_member, tree

import corolistener
from lab.machine import CHECKOUT
from lab.node import Node
from lab.stories import PATIENT, await_settled, masters_in_log, noted, status
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

FIRST = "fcaa2b9"
"""It has neither shared settings nor an event store."""
SHARED_KEYS = ("vms.hold_off_s", "cluster.self_check_s")
"""Releases up to 0.7.0 store the second behind a mark."""
SYSTEM_CALLS = """
import ctypes, os
libc = ctypes.CDLL(None, use_errno=True)
def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
if not hasattr(os, "memfd_create"):
    os.memfd_create = lambda name: checked(libc.memfd_create(name.encode(), 1))  # MFD_CLOEXEC
if not hasattr(os, "pidfd_open"):
    os.pidfd_open = lambda pid, flags=0: checked(libc.syscall(434, pid, flags))
"""
"""The first release needs these two functions, which a Python that was built for an old glibc lacks."""


def built(commit: str) -> Path:
    return tree(commit) or pytest.skip(f"this checkout has no history with {commit}")


@pytest.fixture
def previous(machine_can: None) -> Path:
    return built(oldest_member())


def cluster_of(release: Path):
    """Return a cluster of a release's daemons.

    The first release does not know the setting migrate_tls. When all its daemons stop together, those with VMs may keep their
    quorum, and wait three minutes for a node that takes the VMs. With on_shutdown = "stop", they shut the VMs down at once.
    """
    if release.name != FIRST:
        return vms(fencing=PATIENT, release=release)
    (release / "sitecustomize.py").write_text(SYSTEM_CALLS)
    return vms(fencing=PATIENT, release=release, vms={"migrate_tls": None, "on_shutdown": "stop"})


def switch(made: Vms, node: Node, release: Path | None) -> None:
    """Restart a node's daemon as another version, as the package does. None: this version."""
    connected, master = len(noted(node, "hypervisor-connected")), made.node(status(node)["master"])
    node.cli("prepare-restart")
    node.stop_daemon()
    node.release = release
    node.start_daemon(supervised=True)
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > connected and made.capable(node), f"{node.name} is back")
    await_settled(made.cluster, master)
    loaded = node.run(["sh", "-c", "cat /proc/[0-9]*/maps 2>/dev/null | grep corosync/_cpg"]).stdout
    assert f"{release or CHECKOUT}/corolistener/" in loaded


def one_ledger(made: Vms) -> None:
    """Wait until all nodes that are on have stored the same version of the ledger."""

    def same() -> bool:
        seen = [status(node).get("ledger", {}) for node in made.on]
        return len({each.get(key) for each in seen for key in ("version", "stored")}) == 1 and all(map(made.capable, made.on))

    wait_for(same, "all have one version of the ledger")


def listed(node: Node) -> dict[str, int]:
    return {each["name"]: each["node"] for each in json.loads(node.cli("vm", "list", "--json").stdout)["vms"]}


@pytest.mark.parametrize("lost", [pytest.param(3, id="old-master"), pytest.param(1, id="new-master", marks=pytest.mark.long)])
def test_an_old_node_dies_in_the_middle_of_an_upgrade(previous: Path, lost: int) -> None:
    with cluster_of(previous) as made:
        n1, n2, n3 = made.cluster.nodes
        victim, old = (n3, n1) if lost == 3 else (n1, n3)
        made.start("web", victim)
        switch(made, n2, None)
        made.start("db", n2)  # an old master adopts the VM of a new member
        one_ledger(made)
        victim.power_off()
        made.runs_on("web", n2, old)
        assert made.proofs(victim) == {"agent"}
        one_ledger(made)
        assert made.witness.running_on("db") == [n2.name]
        assert not [line for node in made.cluster.nodes for code in ("bad-message", "vm-frozen") for line in noted(node, code)]


def type_old_command(node: Node, command: str) -> str:
    """Run a command of the release that the node's daemon has, and return its output."""
    python = ["env", f"PYTHONPATH={node.release}", sys.executable, "-P"]
    return node.run([*python, "-m", "corolistener", *command.split()], timeout=180).stdout


def stop_services(node: Node) -> None:
    node.stop_daemon()
    node.stop_corosync()


def start_this_version(node: Node) -> None:
    node.release = None
    node.start_corosync(restart="always", pull=True)  # as the unit does: a master may have raised the version meanwhile
    node.start_daemon(supervised=True)


@pytest.mark.parametrize("commit", [pytest.param(FIRST, marks=pytest.mark.long), last_refused_release()])
def test_a_cold_upgrade_keeps_everything(machine_can: None, commit: str) -> None:
    """The steps are those that the package prints when it refuses to skip a release."""
    has_events = commit != FIRST
    shared = () if commit == FIRST else SHARED_KEYS
    with cluster_of(built(commit)) as made:
        n1, n2, n3 = made.cluster.nodes
        for name, node in (("web", n2), ("db", n1), ("spare", n1)):
            made.start(name, node)
        type_old_command(n1, "vm stop spare --force")
        type_old_command(n1, "vm set web --priority 7")
        type_old_command(n1, "maintenance 3 on")
        for key in shared:
            type_old_command(n1, f"settings set {key}=120")
        wait_for(lambda: not made.witness.running_on("spare"), "spare is off")
        one_ledger(made)
        if has_events:
            history = wait_for(lambda: type_old_command(n1, "events --code vm-placed --json"), "the events are stored")

        with ThreadPoolExecutor() as pool:
            list(pool.map(stop_services, made.on))
        assert not made.witness.running_on("web") + made.witness.running_on("db")
        for node in made.on:
            start_this_version(node)

        made.runs_on("web", n1, n2)
        made.runs_on("db", n1, n2)
        one_ledger(made)
        assert {status(node)["version"] for node in made.on} == {corolistener.__version__}
        found = {each["name"]: each for each in json.loads(n3.cli("vm", "list", "--json").stdout)["vms"]}
        assert (found["web"]["priority"], found["spare"]["on"]) == (7, False)
        nodes = json.loads(n1.cli("node", "list", "--json").stdout)
        assert [each["id"] for each in nodes if each["maintenance"]] == [3]
        for key in shared:
            assert [node.cli("settings", "get", key).stdout for node in made.on] == ["120\n"] * 3
        if has_events:
            assert times_of(history) <= times_of(n1.cli("events", "--code", "vm-placed", "--json").stdout)
        # A node of the first release may leave a guest suspended, which then needs no boot.
        assert max(made.witness.starts("web"), made.witness.starts("db")) <= 2

        n1.cli("maintenance", "3", "off")
        victim = made.runs_on("web", n1, n2)
        victim.power_off()
        made.runs_on("web", *made.on)
        made.runs_on("db", *made.on)
        assert made.witness.starts("spare") == 1
        for code in ("ledger-damaged", "bad-message", "vm-frozen"):
            assert not [line for node in made.cluster.nodes for line in noted(node, code)]


def times_of(events: str) -> set[str]:
    """Return the times in the output of `events --json`."""
    return {json.loads(line)["time"] for line in events.splitlines()}


@pytest.mark.long
def test_upgrade_of_a_cluster_that_is_off(previous: Path) -> None:
    with cluster_of(previous) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n2)
        n1.cli("maintenance", "3", "on")
        one_ledger(made)
        for node in made.cluster.nodes:
            node.power_off()
        for node in made.cluster.nodes:
            node.release = None
            node.power_on()
            node.start_all(pull=False)
        made.runs_on("web", n2)
        one_ledger(made)
        assert listed(n3) == {"web": 2}
        assert [each["id"] for each in json.loads(n1.cli("node", "list", "--json").stdout) if each["maintenance"]] == [3]
        assert not [line for node in made.cluster.nodes for line in noted(node, "ledger-damaged")]


@pytest.mark.long
def test_upgrade_node_by_node_and_back(previous: Path) -> None:
    with cluster_of(previous) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        await_settled(made.cluster, n1)
        service = n1.service_log()
        switch(made, n3, None)
        made.start("db", n3)
        paused = len(made.witness.intervals(state="paused"))
        for node, release in ((n2, None), (n1, None), (n3, previous), (n2, previous), (n1, previous), (n1, None)):
            switch(made, node, release)
        assert n1.service_log() == service
        assert len(made.witness.intervals(state="paused")) == paused
        assert {tuple(masters_in_log(node)) for node in made.cluster.nodes} == {(1,)}

        n1.cli("node", "edit", "3", "--priority", "1")  # a new master changes the file of old members
        n1.power_off()
        made.runs_on("web", n2, n3)  # an old master continues the ledger of a new one
        for code in ("disallowed", "bad-message"):
            assert not [line for node in made.cluster.nodes for line in noted(node, code)]


@pytest.mark.long
def test_an_upgrade_brings_back_a_definition_that_all_nodes_have_deleted(previous: Path) -> None:
    """0.4.0 could delete the definition of a VM that was changed ten times."""
    with cluster_of(previous) as made:
        made.start("web", made.node(3))
        one_ledger(made)
        for node in made.on:
            node.run(["rm", "-r", "/var/lib/corolistener/definitions/vm-web"])
        with ThreadPoolExecutor() as pool:
            list(pool.map(stop_services, made.on))
        for node in made.on:
            start_this_version(node)
        victim = made.runs_on("web", *made.on)
        made.cared_for("web")
        victim.power_off()
        made.runs_on("web", *made.on)
