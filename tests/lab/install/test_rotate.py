"""New keys for a running ring. test_install_vms.py has a whole `config keygen --rotate` under VMs."""

import secrets

from lab.cluster import daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import AUTHKEY, found_cluster, fresh_machines, output_at_end, typed
from lab.stories import CALM, await_settled, in_force, put, status

ROTATE = ("config", "keygen", "--rotate")


def test_a_node_that_dies_with_the_new_key_comes_back_and_continues_the_rotation(make_cluster: MakeCluster) -> None:
    """It is the node on which the command runs. The two others go back to the old key without it."""
    n1, n2, n3 = nodes = fresh_machines(make_cluster, 3)
    words, token = found_cluster(n1)
    for node in (n2, n3):
        with typed(node, *words, token=token) as joining:
            output_at_end(node, joining)
    program = daemon_argv()[0]

    def whole() -> bool:
        return all([each["member"] for each in status(node).get("nodes", ())] == [True] * 3 for node in nodes)

    with typed(n3, *ROTATE, asks="corosync reads", start=lambda node: node.power_off()):
        assert "keyfile" in n3.corosync_conf
    new = n3.path(f"{AUTHKEY}.next").read_bytes()
    wait_for(lambda: "keyfile" not in n1.corosync_conf + n2.corosync_conf, "the change is undone")
    refused = n1.run([program, *ROTATE], check=False)
    assert refused.returncode == 1
    assert "n3 is not a member, and a new key would lock it out" in refused.stderr

    n3.power_on(start=True)
    wait_for(whole, "the node is back", every=0.5)
    with typed(n3, *ROTATE, asks="corosync reads", start=lambda _: None):  # the rest is a minute of waiting
        assert "continuing the last rotation" in n3.path("/tmp/said").read_text()
    wait_for(lambda: all("keyfile" in node.corosync_conf for node in nodes), "the ring has the new key again")
    assert {node.path(f"{AUTHKEY}.next").read_bytes() for node in nodes} == {new}
    assert whole()


def test_the_ring_survives_every_new_key(make_cluster: MakeCluster) -> None:
    """With corosync's defaults, the ring splits most often if its second node asks for the reload."""
    cluster = make_cluster(daemons=True, prios=(90, 100, 80), **CALM)
    master = cluster.node(2)
    await_settled(cluster, master)
    plain, ring = master.corosync_conf, master.membership()
    for version in range(2, 8):
        key, path = secrets.token_bytes(256), f"{AUTHKEY}.{version}"
        for node in cluster.nodes:
            node.path(put(node, key, path)).chmod(0o600)
        text = plain.replace("config_version: 1", f"config_version: {version}\n\tsecauth: on\n\tkeyfile: {path}")
        said = master.cli("config", "push", put(master, text)).stderr
        in_force(cluster, version)
        assert master.membership() == ring
    assert "totem.miss_count_const is now 1" in said
