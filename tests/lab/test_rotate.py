"""`config keygen --rotate` when a node dies in the middle of it. test_install_vms.py has a rotation under VMs."""

from lab.cluster import daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.stories import status
from lab.test_init import AUTHKEY, ended, founded, fresh, typed

ROTATE = ("config", "keygen", "--rotate")


def test_a_node_that_dies_with_the_new_key_comes_back_and_continues_the_rotation(make_cluster: MakeCluster) -> None:
    """It is the node on which the command runs. The two others go back to the old key without it."""
    n2, n3, n4 = nodes = fresh(make_cluster, 3)
    words, token = founded(n2)
    for node in (n3, n4):
        with typed(node, *words, token=token) as joining:
            ended(node, joining)
    program = daemon_argv()[0]

    def whole() -> bool:
        return all([each["member"] for each in status(node).get("nodes", ())] == [True] * 3 for node in nodes)

    with typed(n4, *ROTATE, asks="corosync reads", start=lambda node: node.power_off()):
        assert "keyfile" in n4.corosync_conf
    new = n4.path(f"{AUTHKEY}.next").read_bytes()
    wait_for(lambda: "keyfile" not in n2.corosync_conf + n3.corosync_conf, "the change is undone")
    refused = n2.run([program, *ROTATE], check=False)
    assert refused.returncode == 1
    assert "node 4 is not a member, and a new key would lock it out" in refused.stderr

    n4.power_on(start=True)
    wait_for(whole, "the node is back", every=0.5)
    with typed(n4, *ROTATE, asks="corosync reads", start=lambda _: None):  # the rest is a minute of waiting
        assert "continuing the last rotation" in n4.path("/tmp/said").read_text()
    wait_for(lambda: all("keyfile" in node.corosync_conf for node in nodes), "the ring has the new key again")
    assert {node.path(f"{AUTHKEY}.next").read_bytes() for node in nodes} == {new}
    assert whole()
