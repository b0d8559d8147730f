"""`join` when something is wrong: a firewall, or a step that fails after the member has added the machine."""

import json

from lab.cluster import Node, daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import SETTINGS, ended, founded, fresh, typed
from lab.stories import CONF, status

RULES = """table inet wall {{
	chain input {{
		type filter hook input priority 0
		{} drop
	}}
}}
"""


def wall(node: Node, *ports: str) -> None:
    """Let a firewall drop what arrives at these ports, as "udp dport 5405"; without ports: remove it."""
    node.run(["nft", "-f", "-"], input="".join(["table inet wall\ndelete table inet wall\n", *map(RULES.format, ports)]))


def ports(node: Node) -> list[str]:
    """Return what `check` says about ports."""
    found = json.loads(node.run([daemon_argv()[0], "check", "--json"], check=False).stdout)
    return [each["text"] for each in found if each["topic"] == "ports"]


def test_a_blocked_port_is_named_and_join_ends_when_it_is_open(make_cluster: MakeCluster) -> None:
    n2, n3 = fresh(make_cluster, 2)
    words, token = founded(n2)
    wall(n2, "udp dport 5405")
    with typed(n3, *words, token=token) as running:
        said = n3.path("/tmp/said")
        blocked = f"UDP port 5405 of {n2.address} (node 2)"
        wait_for(lambda: f"no answer from {blocked}: open it" in said.read_text(), "it names the port")
        # On a busy machine, a check may end before all ports had time to answer.
        wait_for(lambda: any(text.startswith(f"{blocked} does not answer") for text in ports(n3)), "check names the port")
        wall(n2)
        assert "is a member of cluster lab with equal settings" in ended(n3, running)
    wait_for(lambda: ports(n3) == ["the other nodes answer on UDP 5405, TCP 5406"], "all ports answer")

    wall(n2, "tcp dport 5406")
    blocked = f"TCP port 5406 of {n2.address} (node 2)"
    wait_for(lambda: [text.startswith(f"{blocked} does not answer") for text in ports(n3)] == [True], "check names that port")


def test_the_member_removes_a_machine_whose_join_has_failed(make_cluster: MakeCluster) -> None:
    """The cluster's settings need libvirt, which the machine does not have. After that, it joins."""
    n2, n3 = fresh(make_cluster, 2)
    words, token = founded(n2)
    settings, before = n2.path(SETTINGS).read_text(), n3.corosync_conf
    n2.path(SETTINGS).write_text(settings.replace('#uri = "qemu', 'uri = "qemu'))
    n3.path("/etc/libvirt").rmdir()
    with typed(n3, *words, token=token) as running:
        said = ended(n3, running, code=1)
    assert "libvirt is not installed here" in said
    assert "node 3 is removed from the nodelist again" in said
    assert n3.corosync_conf == before
    assert [each["id"] for each in status(n2)["nodes"]] == [2]
    assert "nodeid: 3" not in n2.path(CONF).read_text()

    n2.path(SETTINGS).write_text(settings)
    with typed(n3, *words, token=token) as running:
        assert "is a member of cluster lab with equal settings" in ended(n3, running)


def test_join_notices_that_the_member_has_died(make_cluster: MakeCluster) -> None:
    """The member has the question, and waits for the machine before this one. It vanishes without closing the connection."""
    n2, n3, n4 = fresh(make_cluster, 3)
    words, token = founded(n2)
    before = n4.corosync_conf
    with (
        typed(n3, *words, token=token, start=lambda _: None),
        typed(n4, *words, token=token, start=lambda _: None, asks="asking") as running,
    ):
        wait_for(lambda: "bytes_sent" in n4.run(["ss", "--tcp", "--info"]).stdout, "the question is sent")
        n2.cut(carrier=True)
        assert "the member may have added this machine" in ended(n4, running, code=1)
    assert n4.corosync_conf == before
