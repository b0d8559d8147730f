"""Real daemons that are too old to be members, beside daemons of this version (safety rule 57)."""

from pathlib import Path

import pytest
from released.trees import oldest_member, tree

from lab import disk as lab_disk
from lab import pairs
from lab.node import Node
from lab.stories import PATIENT, noted, nothing, status
from lab.vm_stories import Vms, vms
from lab.vms.test_recover import recover
from lab.waiting import stays, wait_for

LEVEL_8, LEVEL_1 = "bd1d9186", "fcaa2b9"
WATCHED_S = 25
"""Longer than an old daemon needs to declare the members absent, and to take their VMs over."""


def built(commit: str) -> Path:
    return tree(commit) or pytest.skip(f"this checkout has no history with {commit}")


def restart_as(release: Path | None, *nodes: Node) -> None:
    """Restart these daemons together as another version. None: this version."""
    for node in nodes:
        node.cli("prepare-restart")
        node.stop_daemon()
    for node in nodes:
        node.release = release
        node.start_daemon(supervised=True)


def too_old_nodes(member: Node) -> list[int]:
    return [each["node"] for each in status(member).get("problems", []) if each["code"] == "node-too-old"]


def has_lease(node: Node) -> bool:
    return bool(status(node).get("lease", {}).get("valid"))


def await_members(*nodes: Node) -> None:
    """Wait until these nodes are the members, each with a lease and a committed ledger."""

    def so(node: Node) -> bool:
        seen = status(node)
        members = [each["id"] for each in seen.get("nodes", []) if each["member"]]
        return members == [each.nodeid for each in nodes] and seen["lease"]["valid"] and seen["ledger"]["committed"]

    wait_for(lambda: all(map(so, nodes)), f"{', '.join(node.name for node in nodes)} are the members", 90)


def boot_beside(made: Vms, old: list[Node], members: list[Node], home: Node) -> None:
    """Boot the old nodes. Check that web stays on `home`, and that no lease of a member ends and no agent runs."""
    lapses = [len(noted(node, "lease-ended")) for node in members]
    switches, starts = len(made.power.switches), made.witness.starts("web")
    for node in old:
        node.power_on()
        node.start_all(pull=False)
    ids = [node.nodeid for node in old]
    wait_for(lambda: all(too_old_nodes(node) == ids for node in members), "the members name the old nodes", 90)

    def unharmed() -> bool:
        idle = all(node.on and nothing(node) and not node.hypervisor.processes() for node in old)
        return idle and made.witness.running_on("web") == [home.name]

    stays(unharmed, "web runs on, and the old nodes take nothing", WATCHED_S, every=0.5)
    print(members[0].cli("status", check=False).stdout)
    assert not any(map(has_lease, old))
    assert [len(noted(node, "lease-ended")) for node in members] == lapses
    assert (len(made.power.switches), made.witness.starts("web")) == (switches, starts)


def upgrade_as_status_says(made: Vms, node: Node) -> None:
    """Restart the daemon as the oldest release that may be a member, and then as this version. Each must join."""
    for release in (built(oldest_member()), None):
        restart_as(release, node)
        await_members(*made.cluster.nodes)


def test_a_downgraded_node_is_named_and_joins_after_its_upgrade(machine_can: None) -> None:
    old = built(LEVEL_8)
    with vms(fencing=PATIENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        made.start("db", n3)
        paused = len(made.witness.intervals("db", "paused"))
        restart_as(old, n3)
        wait_for(lambda: too_old_nodes(n1) == too_old_nodes(n2) == [3], "the members name n3")
        await_members(n1, n2)
        n1.cli("vm", "migrate", "web", "--to", "n2", timeout=120)
        stays(lambda: not has_lease(n3), "n3 gets no lease", 8, every=0.5)
        shown = n1.cli("status", "--verbose", check=False).stdout
        print(shown)
        assert "n3 runs a release before 0.7.0" in shown
        assert shown.rstrip().endswith("its release is too old")
        assert "n3 runs a release before 0.7.0" in n2.cli("check", check=False).stdout
        restart_as(None, n3)
        await_members(n1, n2, n3)
        assert too_old_nodes(n1) == []
        assert [len(noted(node, "node-too-old", node=3)) for node in (n1, n2)] == [1, 1]
        assert not [line for node in (n1, n2) for line in noted(node, "lease-ended")]
        assert [made.witness.running_on(name) for name in ("web", "db")] == [[n2.name], [n3.name]]
        assert (len(made.witness.intervals("db", "paused")), made.power.switches) == (paused, [])


@pytest.mark.parametrize("commit", [LEVEL_8, LEVEL_1])
def test_an_old_master_boots_with_an_old_ledger(machine_can: None, commit: str) -> None:
    """The first release does not know the setting migrate_tls."""
    with vms(fencing=PATIENT, release=built(commit), vms={"migrate_tls": None}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        n1.power_off()
        made.runs_on("web", n2, n3)
        restart_as(None, n2, n3)
        await_members(n2, n3)
        home = made.runs_on("web", n2, n3)
        n1.corosync_conf = n2.corosync_conf  # the first release cannot pull it, and its corosync would exit
        boot_beside(made, [n1], [n2, n3], home)
        assert not noted(n1, "lease-gained")[1:]
        upgrade_as_status_says(made, n1)
        assert made.witness.running_on("web") == [home.name]


def old_half_boots(made: Vms) -> None:
    n1, n2 = made.cluster.nodes
    made.start("web", n2)
    n2.power_off()
    made.runs_on("web", n1)
    restart_as(None, n1)
    await_members(n1)
    made.runs_on("web", n1)
    boot_beside(made, [n2], [n1], n1)
    upgrade_as_status_says(made, n2)
    assert made.witness.running_on("web") == [n1.name]


@pytest.mark.parametrize("name", pairs.KINDS)
def test_the_old_half_of_a_pair_boots_with_an_old_ledger(machine_can: None, name: str) -> None:
    with pairs.pair(pairs.KINDS[name], release=built(LEVEL_8)) as made:
        old_half_boots(made)


def test_the_old_half_of_a_pair_with_a_heartbeat_disk_boots_with_an_old_ledger(machine_can: None) -> None:
    if reason := lab_disk.cannot():
        pytest.skip(f"no shared disk here: {reason}")
    options = {"conf": pairs.two_node_conf, "timers": pairs.TIMERS, "fencing": {"agent": None}, "disk": lab_disk.QUICK}
    with vms(2, dogs=True, release=built(LEVEL_8), **options) as made:
        wait_for(lambda: all(status(node).get("arbiter", {}).get("state") == "ready" for node in made.on), "a vote is ready")
        pairs.whole(made.cluster)
        old_half_boots(made)


def test_an_old_majority_boots_with_an_old_ledger(machine_can: None) -> None:
    with vms(fencing=PATIENT, release=built(LEVEL_8)) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n2)
        n2.power_off()
        n3.power_off()
        wait_for(lambda: not status(n1)["quorate"], "n1 has no quorum")
        recover(n1, n2, n3)
        made.runs_on("web", n1)
        restart_as(None, n1)
        await_members(n1)
        made.runs_on("web", n1)
        boot_beside(made, [n2, n3], [n1], n1)


def test_a_single_upgraded_node_leaves_the_old_majority_alone(machine_can: None) -> None:
    with vms(fencing=PATIENT, release=built(LEVEL_8)) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n2)
        made.start("db", n3)
        restart_as(None, n3)
        wait_for(lambda: too_old_nodes(n3) == [1, 2], "n3 names the others")

        def unharmed() -> bool:
            running = [made.witness.running_on(name) for name in ("web", "db")]
            return running == [[n2.name], [n3.name]] and not has_lease(n3) and nothing(n3)

        stays(unharmed, "the VMs run on, and n3 takes nothing", WATCHED_S, every=0.5)
        print(n3.cli("status", check=False).stdout)
        assert ([line for node in (n1, n2) for line in noted(node, "lease-ended")], made.power.switches) == ([], [])
        restart_as(None, n1, n2)
        await_members(n1, n2, n3)
        made.runs_on("web", n2)
        made.runs_on("db", n3)
