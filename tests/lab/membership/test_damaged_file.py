"""corosync loads a corosync.conf that only one node has. That node gives way, and no healthy node pays
(confchange/majority)."""

import re
from collections.abc import Callable

import pytest

from lab.cluster import Node, wait_for
from lab.conftest import MakeCluster
from lab.stories import noted, status
from lab.vm_stories import vms

Damage = Callable[[str, Node], str]
"""Takes the good text and the healthy node n2, and returns the damaged text."""


def without(text: str, node: Node) -> str:
    return re.sub(rf"\tnode {{\n\t\tring0_addr: {re.escape(node.address)}\n.*?\t}}\n", "", text, flags=re.DOTALL)


DAMAGES: dict[str, Damage] = {
    "lost-entry": without,
    "lost-entry-newer": lambda text, n2: without(text, n2).replace("config_version: ", "config_version: 7"),
    "address": lambda text, n2: text.replace(f"{n2.address}\n", f"{n2.address.rpartition('.')[0]}.99\n"),
    "key": lambda text, n2: text.replace(
        "totem {\n", f"totem {{\n\tcrypto_cipher: aes256\n\tcrypto_hash: sha256\n\tkey: {'k' * 256}\n"
    ),
    "votes": lambda text, n2: text.replace("nodeid: 3\n", "nodeid: 3\n\t\tquorum_votes: 5\n"),
    "expected": lambda text, n2: text.replace("quorum {\n", "quorum {\n\texpected_votes: 7\n"),
    "cut-off": lambda text, n2: text[: len(text) * 2 // 3],
}


FIRST, *MORE = [*((name, 3, 1) for name in DAMAGES), ("lost-entry", 1, 3), ("key", 3, 3)]


@pytest.mark.usefixtures("machine_can")
@pytest.mark.parametrize(("damage", "at", "by"), [FIRST, *(pytest.param(*each, marks=pytest.mark.long) for each in MORE)])
def test_a_reload_of_a_damaged_file_fences_no_node(damage: str, at: int, by: int) -> None:
    """The file is damaged `at` one node and reloaded `by` a node. n1 is master. A ring without n2 could form within 1.5 s."""
    with vms() as made:
        nodes, n2, odd = made.cluster.nodes, made.node(2), made.node(at)
        made.start("db", n2)
        made.start("web", odd)
        for node in nodes:
            node.harmed = True
        good = odd.corosync_conf
        odd.corosync_conf = damaged = DAMAGES[damage](good, n2)
        assert damaged != good
        made.node(by).run(["corosync-cfgtool", "-R"], check=False)

        (line,) = wait_for(lambda: noted(odd, "config-outvoted"), "the node gives way")
        assert odd.path(re.findall(r"kept=(\S+)", line)[0]).read_text() == damaged
        if "corosync=restarted" in line:
            wait_for(lambda: len(noted(odd, "corosync-connected")) > 1, "its corosync runs again")
        wait_for(lambda: all(whole(node) for node in nodes), "all are members, with quorum")
        wait_for(lambda: len({node.corosync_conf for node in nodes}) == 1, "all have one file")
        made.runs_on("db", n2)
        made.runs_on("web", odd)
        assert not made.power.switches
        assert [made.witness.starts(name) for name in ("db", "web")] == [1, 1]


def whole(node: Node) -> bool:
    seen = status(node)
    return bool(seen.get("quorate")) and sum(each["member"] for each in seen["nodes"]) == 3


def test_corosync_does_not_start_with_a_file_that_lacks_a_node(make_cluster: MakeCluster) -> None:
    """`config pull` runs before every start. It learns of n2 only from the answer of n1."""
    cluster = make_cluster(daemons=True)
    _, n2, n3 = cluster.nodes
    wait_for(lambda: all(whole(node) for node in cluster.nodes), "all are members")
    n3.stop_daemon()
    n3.stop_corosync()
    good = n3.corosync_conf
    n3.corosync_conf = damaged = without(good, n2)
    said = n3.cli("config", "pull")
    assert "most nodes have other ring settings" in said.stderr
    assert n3.corosync_conf == good
    assert n3.path(said.stderr.split()[-1]).read_text() == damaged
