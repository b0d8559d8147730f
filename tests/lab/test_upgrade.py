"""Two versions beside each other: a cluster with VMs is upgraded from the previous release, node by node, and goes back."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.machine import CHECKOUT
from lab.node import Node
from lab.stories import PATIENT, masters_in_log, noted, settled
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

FIRST_PACKAGED = "900af38"
"""Stands for the previous release until `scripts/release` has made a tag."""


def git(*args: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(["git", "-C", str(CHECKOUT), *args], capture_output=True, check=False, timeout=120)


@pytest.fixture
def previous(machine_can: None) -> Iterator[Path]:
    """Build the previous release from the repository, with its own bindings. It uses the libraries of this environment."""
    name = git("describe", "--abbrev=0", "--match=v*", "HEAD^").stdout.decode().strip() or FIRST_PACKAGED
    archive = git("archive", "--prefix=source/", name)
    if archive.returncode:
        pytest.skip(f"this checkout has no history with {name}")
    # Not in /tmp, because each node has its own.
    with tempfile.TemporaryDirectory(prefix=".venv.", dir=CHECKOUT) as work:
        subprocess.run(["tar", "-x", "-C", work], input=archive.stdout, check=True, timeout=120)
        install = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--no-build-isolation", "--no-index"]
        subprocess.run([*install, "--target", f"{work}/lib", f"{work}/source"], check=True, timeout=900)
        yield Path(work, "lib")


def switch(made: Vms, node: Node, release: Path | None) -> None:
    """Restart a node's daemon as another version, as the package does. None: this version."""
    connected = len(noted(node, "hypervisor-connected"))
    node.cli("prepare-restart")
    node.stop_daemon()
    node.release = release
    node.start_daemon(supervised=True)
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > connected and made.capable(node), f"{node.name} is back")
    settled(made.cluster, made.on[0])
    loaded = node.run(["sh", "-c", "cat /proc/[0-9]*/maps 2>/dev/null | grep corosync/_cpg"]).stdout
    assert f"{release or CHECKOUT}/corolistener/" in loaded


def test_upgrade_node_by_node_and_back(previous: Path) -> None:
    with vms(fencing=PATIENT, release=previous) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        settled(made.cluster, n1)
        service = n1.service_log()
        switch(made, n3, None)
        made.start("db", n3)  # an old master adopts the VM of a new member
        paused = len(made.witness.intervals(state="paused"))
        for node, release in ((n2, None), (n1, None), (n3, previous), (n2, previous), (n1, previous), (n1, None)):
            switch(made, node, release)
        assert n1.service_log() == service
        assert len(made.witness.intervals(state="paused")) == paused
        assert {tuple(masters_in_log(node)) for node in made.cluster.nodes} == {(1,)}

        n1.cli("node", "edit", "3", "--priority", "1")  # a new master changes the file of old members
        n1.power_off()
        made.runs_on("web", n2, n3)  # an old master continues the ledger of a new one
        for node in (n3, n2):  # the final audit uses this version's commands, which need this version's daemon
            switch(made, node, None)
        for code in ("disallowed", "bad-message"):
            assert not [line for node in made.cluster.nodes for line in noted(node, code)]
