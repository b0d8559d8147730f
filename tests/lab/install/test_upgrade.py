"""Versions beside each other: a cluster with VMs is upgraded from each release, node by node, and loses nodes meanwhile."""

import json
from pathlib import Path

import pytest
from released.trees import RELEASES, last_release, numbered_releases, tree

from lab.machine import CHECKOUT, SHARED
from lab.node import Node
from lab.stories import PATIENT, masters_in_log, noted, settled, status
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

FIRST, SECOND = "fcaa2b9", "8fce17c4"
ROLLING = [FIRST, *numbered_releases()[-2:]]
IN_GATE = (FIRST, last_release())


def built(commit: str) -> Path:
    return tree(commit) or pytest.skip(f"this checkout has no history with {commit}")


@pytest.fixture(params=RELEASES)
def previous(request: pytest.FixtureRequest, machine_can: None) -> Path:
    return built(request.param)


def cluster_of(release: Path):
    """The first release does not know the setting migrate_tls."""
    return vms(fencing=PATIENT, release=release, vms={"migrate_tls": None})


def switch(made: Vms, node: Node, release: Path | None) -> None:
    """Restart a node's daemon as another version, as the package does. None: this version."""
    connected, master = len(noted(node, "hypervisor-connected")), made.node(status(node)["master"])
    node.cli("prepare-restart")
    node.stop_daemon()
    node.release = release
    node.start_daemon(supervised=True)
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > connected and made.capable(node), f"{node.name} is back")
    settled(made.cluster, master)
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


@pytest.mark.parametrize(
    ("previous", "lost"),
    [
        *(
            pytest.param(each, 3, id=f"{each}-old-master", marks=() if each in IN_GATE else pytest.mark.long)
            for each in RELEASES
        ),
        *(pytest.param(each, 1, id=f"{each}-new-master", marks=pytest.mark.long) for each in ROLLING),
    ],
    indirect=["previous"],
)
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


@pytest.mark.long
def test_requests_end_under_an_old_master_and_with_an_old_daemon(machine_can: None) -> None:
    """The lab has no certificates, and only the second release can be told to migrate without them."""
    with vms(fencing=PATIENT, release=built(SECOND)) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        switch(made, n2, None)
        image = f"{SHARED}/web.img"
        n3.run(["mv", image, f"{image}.away"])
        failed = n2.cli("vm", "migrate", "web", "--to", "n1", check=False, timeout=300)
        assert (failed.returncode, "was not moved from n3: " in failed.stderr, image in failed.stderr) == (
            1,
            True,
            True,
        )
        n3.run(["mv", f"{image}.away", image])
        assert n2.cli("drain", "n3", timeout=300).stdout.endswith("no VM runs there\n")
        # The lab always runs the commands of this version, and the daemon of n1 is still old.
        assert n1.cli("vm", "stop", "web", "--force", timeout=300).stdout.endswith("web is off\n")
        assert n1.cli("vm", "start", "web", "--on", "n1", timeout=300).stdout.endswith("web runs on n1\n")
        assert n1.cli("vm", "migrate", "web", "--to", "n2", timeout=300).stdout.endswith("web runs on n2\n")


@pytest.mark.long
@pytest.mark.parametrize("previous", ROLLING, indirect=True)
def test_a_new_node_dies_after_the_upgrade(previous: Path) -> None:
    """The nodes get their ledgers' owner at different times. The two that are left must not be strangers to each other."""
    with cluster_of(previous) as made:
        n1, n2, n3 = made.cluster.nodes
        switch(made, n1, None)
        made.start("web", n2)
        for node in (n2, n1, n3):
            switch(made, node, None)
        assert len({status(node)["ledger"]["owner"] for node in made.on}) == 1
        n2.power_off()
        made.runs_on("web", n1, n3)


@pytest.mark.long
@pytest.mark.parametrize("lost", [2, 3])
def test_a_node_dies_among_three_versions(machine_can: None, lost: int) -> None:
    """The two releases misread each other, so the master has this version."""
    with cluster_of(built(FIRST)) as made:
        victim = made.node(lost)
        made.start("web", victim)
        switch(made, made.node(1), None)
        switch(made, made.node(2), built(SECOND))
        victim.power_off()
        made.runs_on("web", *made.on)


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
        assert listed(n3) == {"web": 2}
        assert [each["id"] for each in json.loads(n1.cli("node", "list", "--json").stdout) if each["maintenance"]] == [3]
        assert not [line for node in made.cluster.nodes for line in noted(node, "ledger-damaged")]


@pytest.mark.long
@pytest.mark.parametrize("previous", ROLLING, indirect=True)
def test_upgrade_node_by_node_and_back(previous: Path) -> None:
    with cluster_of(previous) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        settled(made.cluster, n1)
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
def test_an_upgrade_brings_back_a_definition_that_all_nodes_have_deleted(machine_can: None) -> None:
    with cluster_of(built("badd7f4b")) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        one_ledger(made)
        for node in made.on:
            node.run(["rm", "-r", "/var/lib/corolistener/definitions/vm-web"])
        for node in (n1, n2):
            switch(made, node, None)
        planned = n1.cli("plan", "--lose", "n3", check=False)
        assert planned.returncode == 1
        assert "its stored definition is missing" in planned.stdout
        switch(made, n3, None)
        wait_for(lambda: n1.cli("plan", "--lose", "n3", check=False).returncode == 0, "plan says yes")
        n3.power_off()
        made.runs_on("web", n1, n2)


@pytest.mark.long
def test_vms_are_stopped_beside_a_release_without_wishes(machine_can: None) -> None:
    with cluster_of(built("55baad7c")) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("old", n3)
        switch(made, n2, None)
        made.start("new", n2)
        for master_is_new in (False, True):
            if master_is_new:
                switch(made, n1, None)
            assert "older version" in n2.cli("vm", "restart", "new", check=False).stderr
            for name, asked in (("old", n2), ("new", n3)):
                assert asked.cli("vm", "stop", name, timeout=120).stdout.endswith(f"{name} is off\n")
                assert f"{name} runs on" in asked.cli("vm", "start", name, timeout=120).stdout
        switch(made, n3, None)
        assert n2.cli("vm", "restart", "old", timeout=120).stdout.endswith("old runs on n3\n")
        assert not [line for node in made.cluster.nodes for line in noted(node, "bad-message")]
