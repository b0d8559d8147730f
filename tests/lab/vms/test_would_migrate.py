"""`check` and the dry runs agree with libvirt about whether it migrates between two hosts."""

import json
import re

import pytest

from lab.cluster import Cluster
from lab.node import Node
from lab.vm_stories import vms
from lab.waiting import wait_for

CONF = "/etc/libvirt/libvirtd.conf"
UUID = "03000200-0400-0500-0006-000700080009"
TIMERS = {"token": 3000, "coefficient": 0}
REJECT = "table inet wall { chain in { type filter hook input priority 0; tcp dport 16514 reject with tcp reset; }; }"

pytestmark = pytest.mark.usefixtures("machine_can")


def warnings(node: Node) -> list[str]:
    found = json.loads(node.cli("check", "--json", check=False, timeout=300).stdout)
    about = [each for each in found if each["topic"] == "peers"]
    assert about
    return [each["text"] for each in about if each["level"] == "warning"]


def typed(node: Node, words: str) -> tuple[int, str]:
    done = node.cli(*words.split(), check=False, timeout=300)
    return done.returncode, done.stdout + done.stderr


def cloned(cluster: Cluster) -> None:
    """All hosts are called localhost, and n1 and n3 have one UUID."""
    for node in cluster.nodes:
        node.run(["hostname", "localhost"])
    for node in (cluster.node(1), cluster.node(3)):
        node.path(CONF).write_text(re.sub("host_uuid.*", f'host_uuid = "{UUID}"', node.path(CONF).read_text()))


def test_the_uuid_of_a_host_matters_and_its_name_does_not() -> None:
    with vms(before=cloned, timers=TIMERS) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        same = f"n1 and n3 have the same host UUID {UUID}"
        assert [same in each for each in warnings(n3)] == [True]
        assert same in n3.cli("leave", "--dry-run").stderr

        n1.cli("vm", "set", "web", "--nodes", "n1")
        for words in ("drain n3 --dry-run", "balance --dry-run"):
            status, said = typed(n1, words)
            assert (status, same in said) == (1, True), said
        assert "web would be left on it" in typed(n1, "drill n3 --dry-run")[1]
        assert typed(n1, "plan --lose n3")[0] == 0

        n1.cli("vm", "set", "web", "--nodes", "any")
        assert f"the drain would try another node: {same}" in n1.cli("drain", "n3", "--dry-run").stderr
        assert typed(n1, "drain n3")[0] == 0
        made.runs_on("web", n2)
        assert any("to the same host" in line for line in n3.log_lines())


def with_tls(cluster: Cluster) -> None:
    for node in cluster.nodes:
        if node.path("/etc/pki").is_symlink():
            node.path("/etc/pki").unlink()
        node.cli("config", "keygen", "--tls")
        node.path(CONF).write_text(node.path(CONF).read_text().replace("listen_tls = 0", "listen_tls = 1"))


def test_a_target_that_refuses_the_connection() -> None:
    with vms(2, before=with_tls, timers=TIMERS, vms={"migrate_uri": "qemu+tls://{address}/system?unsafe=1"}) as made:
        n1, n2 = made.cluster.nodes
        made.start("web", n2)
        assert warnings(n2) == []
        assert n1.cli("drain", "n2", "--dry-run").stderr == ""

        n1.run(["nft", "-f", "-"], input=REJECT)
        for node in (n1, n2):
            status, said = typed(node, "drain n2 --dry-run")
            assert (status, "Connection refused" in said) == (1, True), said
        n1.run(["nft", "delete", "table", "inet", "wall"])

        n1.path(CONF).write_text(n1.path(CONF).read_text() + 'tls_allowed_dn_list = ["CN=another"]\n')
        n1.hypervisor.restart()
        wait_for(lambda: "migrated: libvirt cannot connect to n1" in typed(n2, "drain n2 --dry-run")[1], "the source knows")
        assert "it is not known whether libvirt would migrate from n2" in n1.cli("drain", "n2", "--dry-run").stderr
        assert len(warnings(n2)) == 1
        assert typed(n2, "vm migrate web")[0] == 1
