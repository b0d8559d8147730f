"""`join` when something is wrong: a firewall, or a step that fails after the member has added the machine."""

import json

from lab.cluster import Node, daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.install.test_init import SETTINGS, found_cluster, fresh_machines, output_at_end, typed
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
    n1, n2 = fresh_machines(make_cluster, 2)
    words, token = found_cluster(n1)
    wall(n1, "udp dport 5405")
    with typed(n2, *words, token=token) as running:
        said = n2.path("/tmp/said")
        blocked = f"UDP port 5405 of {n1.address} (n1)"
        wait_for(lambda: f"no answer from {blocked}: open it" in said.read_text(), "it names the port")
        # On a busy machine, a check may end before all ports had time to answer.
        wait_for(lambda: any(text.startswith(f"{blocked} does not answer") for text in ports(n2)), "check names the port")
        wall(n1)
        assert "is a member of cluster lab with equal settings" in output_at_end(n2, running)
    wait_for(lambda: ports(n2) == ["the other nodes answer on UDP 5405, TCP 5406"], "all ports answer")

    wall(n1, "tcp dport 5406")
    blocked = f"TCP port 5406 of {n1.address} (n1)"
    wait_for(lambda: [text.startswith(f"{blocked} does not answer") for text in ports(n2)] == [True], "check names that port")


def test_the_member_removes_a_machine_whose_join_has_failed(make_cluster: MakeCluster) -> None:
    """The cluster's settings need libvirt, which the machine does not have. After that, it joins."""
    n1, n2 = fresh_machines(make_cluster, 2)
    words, token = found_cluster(n1)
    settings, before = n1.path(SETTINGS).read_text(), n2.corosync_conf
    n1.path(SETTINGS).write_text(settings.replace('#uri = "qemu', 'uri = "qemu'))
    n2.path("/etc/libvirt").rmdir()
    with typed(n2, *words, token=token) as running:
        said = output_at_end(n2, running, code=1)
    assert "libvirt is not installed here" in said
    assert "this machine is removed from the nodelist again" in said
    assert n2.corosync_conf == before
    assert [each["id"] for each in status(n1)["nodes"]] == [1]
    assert "nodeid: 2" not in n1.path(CONF).read_text()

    n1.path(SETTINGS).write_text(settings)
    with typed(n2, *words, token=token) as running:
        assert "is a member of cluster lab with equal settings" in output_at_end(n2, running)


def test_join_notices_that_the_member_has_died(make_cluster: MakeCluster) -> None:
    """The member has the question, and waits for the machine before this one. It vanishes without closing the connection."""
    n1, n2, n3 = fresh_machines(make_cluster, 3)
    words, token = found_cluster(n1)
    before = n3.corosync_conf
    with (
        typed(n2, *words, token=token, start=lambda _: None),
        typed(n3, *words, token=token, start=lambda _: None, asks="asking") as running,
    ):
        wait_for(lambda: "bytes_sent" in n3.run(["ss", "--tcp", "--info"]).stdout, "the question is sent")
        n1.cut(carrier=True)
        assert "the member may have added this machine" in output_at_end(n3, running, code=1)
    assert n3.corosync_conf == before
