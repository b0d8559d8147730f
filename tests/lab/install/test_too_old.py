"""Real daemons that are too old to be members, beside daemons of this version (safety rule 57)."""

from pathlib import Path

import pytest
from released.trees import last_refused_release, oldest_member, tree

from lab.node import Node
from lab.stories import PATIENT, noted, status
from lab.vm_stories import vms
from lab.waiting import assert_stays, wait_for

TOO_OLD = last_refused_release()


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


def test_a_downgraded_node_is_named_and_joins_after_its_upgrade(machine_can: None) -> None:
    old = built(TOO_OLD)
    with vms(fencing=PATIENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        made.start("db", n3)
        paused = len(made.witness.intervals("db", "paused"))
        restart_as(old, n3)
        wait_for(lambda: too_old_nodes(n1) == too_old_nodes(n2) == [3], "the members name n3")
        await_members(n1, n2)
        n1.cli("vm", "migrate", "web", "--to", "n2", timeout=120)
        assert_stays(lambda: not has_lease(n3), "n3 gets no lease", 8, every=0.5)
        shown = n1.cli("status", "--verbose", check=False).stdout
        print(shown)
        assert "n3 runs a release before 0.8.0" in shown
        assert shown.rstrip().endswith("its release is too old")
        assert "n3 runs a release before 0.8.0" in n2.cli("check", check=False).stdout
        restart_as(None, n3)
        await_members(n1, n2, n3)
        assert too_old_nodes(n1) == []
        assert [len(noted(node, "node-too-old", node=3)) for node in (n1, n2)] == [1, 1]
        assert not [line for node in (n1, n2) for line in noted(node, "lease-ended")]
        assert [made.witness.running_on(name) for name in ("web", "db")] == [[n2.name], [n3.name]]
        assert (len(made.witness.intervals("db", "paused")), made.power.switches) == (paused, [])


def test_the_previous_release_gets_no_lease_while_it_follows_an_old_daemon(machine_can: None) -> None:
    """n4 accepts n5, and can undo its own release's way of hiding messages."""
    previous = built(oldest_member())
    with vms(5, fencing=PATIENT) as made:
        n1, n2, n3, n4, n5 = made.cluster.nodes
        made.start("web", n1)
        restart_as(previous, n4)
        await_members(*made.cluster.nodes)
        restart_as(built(TOO_OLD), n5)
        await_members(n1, n2, n3)
        wait_for(lambda: not has_lease(n4), "the lease of n4 ends")
        assert_stays(lambda: not has_lease(n4) and not has_lease(n5), "neither gets a lease", 10, every=0.5)
        restart_as(previous, n5)
        await_members(*made.cluster.nodes)
        assert not [line for node in (n1, n2, n3) for line in noted(node, "lease-ended")]
        assert (made.witness.running_on("web"), made.power.switches) == ([n1.name], [])
