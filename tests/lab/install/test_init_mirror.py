"""`init --mirror` and `join`. These machines have no kernel of their own, so scripts stand in for LVM and DRBD."""

import tomllib

import pytest

from corolistener.host import lvm_filter
from lab.cluster import Node, daemon_argv
from lab.conftest import MakeCluster
from lab.install.test_init import DISTRIBUTIONS, SETTINGS, fresh_machines, output_at_end, typed
from lab.machine import SHARED
from lab.stories import status

pytestmark = pytest.mark.long
INIT = ("init", "--yes", "--vms", "test:///default")
USERS = "local {\n}\n"
TOOLS = """
mount -t tmpfs tools /usr/local/sbin; cd /usr/local/sbin
cat >lvm <<END
#!/bin/sh
case "\\$*" in
config*) grep -o 'global_filter.*]' /etc/lvm/lvmlocal.conf || : ;;
vgs*vg_attr*) echo "  $1|wz--n-|"; echo "  san|wz--ns|"; echo "  theirs|wz--n-|n9" ;;
vgs*vg_tags*) echo "  uuid-of-$1|" ;;
lvs*lv_tags*) ;;
vgs*vg_name*) echo "  $1" ;;
*) exit 5 ;;
esac
END
chmod +x lvm; ln -s /bin/true modprobe; ln -s /bin/false drbdsetup
rm -f /etc/lvm; mkdir /etc/lvm; printf %s "$2" >/etc/lvm/lvmlocal.conf
"""


def equip(node: Node, group: str, conf: str = USERS) -> None:
    node.run(["sh", "-ec", TOOLS, "sh", group, conf])


def start(node: Node) -> None:
    node.start_corosync()
    node.start_daemon()


def restart(node: Node) -> None:
    node.stop_daemon()
    node.start_daemon()


def said(node: Node, *words: str, token: str = "", code: int = 0) -> str:
    with typed(node, *words, token=token, start=start) as running:
        return output_at_end(node, running, code)


def own(node: Node) -> dict[str, object]:
    return tomllib.loads(node.path(SETTINGS).read_text()).get("vms", {})


def test_two_hosts_and_two_nodes_without_mirrors(make_cluster: MakeCluster) -> None:
    n1, n2, n3, n4 = fresh_machines(make_cluster, 4, hypervisor=True)
    equip(n1, "vg0")
    equip(n2, "vg1", 'devices { global_filter = ["r|/dev/sdz|"] }\n')
    equip(n3, "other")
    for words, why in (
        (("init", "--yes", "--mirror", "vg0"), "needs --vms"),
        ((*INIT, "--mirror-network", "10.9.0.0/24"), "needs --mirror"),
        ((*INIT, "--mirror", "san"), "is shared between hosts"),
        ((*INIT, "--mirror", "theirs"), "belongs to the host n9"),
        ((*INIT, "--mirror", "vg0", "--shared-storage", "/dev/vg0"), "is a shared storage"),
        ((*INIT, "--mirror", "vg9"), "no volume group vg9, only vg0"),
        ((*INIT, "--mirror", "vg0", "--mirror-network", "10.9.0.0/24"), "no address in 10.9.0.0/24"),
        (("init", "--yes", "--vms", "xen:///system", "--mirror", "vg0"), "only with QEMU"),
    ):
        (line,) = said(n1, *words, code=1).splitlines()
        assert why in line
    assert n1.corosync_conf == DISTRIBUTIONS

    planned = said(n1, "init", "--dry-run", "--vms", "qemu:///system", "--mirror", "vg0", "--softdog")
    assert "isolation_watchdog_ms 7000" in planned
    assert "network and storage together of any length" in planned

    text = said(n1, *INIT, "--mirror", "/dev/vg0")
    assert "writes to mirrors wait for `corolistener fence --confirm NODE`" in text
    assert "no such directory" not in text
    assert n1.path(str(lvm_filter.CONF)).read_bytes() == USERS.encode() + lvm_filter.LINES
    again = n1.run([daemon_argv()[0], *INIT, "--mirror", "vg0"])
    assert "no file is changed" in again.stdout
    assert "not applied" not in again.stderr

    join = ("join", n1.address)
    once = n1.cli("node", "add", n2.address).stdout.split()[-1]
    assert "no volume group vg0, only vg1" in said(n2, *join, token=once, code=1)
    assert "begin your global_filter" in said(n2, *join, "--mirror", "vg1", token=once)
    token = text.split()[-1]
    assert "will hold no mirrors" in said(n3, *join, token=token)
    equip(n4, "vg0")
    assert "see the same volume group vg0" in said(n4, *join, "--mirror", "vg0", token=token, code=1)
    assert "with equal settings" in said(n4, *join, "--vms", "none", token=token)
    for node, words in ((n1, (*INIT, "--mirror", "vg0")), (n2, (*join, "--mirror", "vg1")), (n4, (*join, "--vms", "none"))):
        again = node.run([daemon_argv()[0], *words], input="")
        assert ("no file is changed" in again.stdout, "not applied" in again.stderr) == (True, False)
    n2.cli("config", "pull", "--from", n4.address, "--settings")
    assert [own(node) for node in (n1, n2, n3, n4)] == [
        {"mirror_group": "vg0"},
        {"mirror_group": "vg1"},
        {},
        {"enabled": False},
    ]
    assert status(n1)["differences"] == []

    n1.cli("leave", "--remove", "--forget", "--yes")
    assert n1.path(str(lvm_filter.CONF)).read_text() == USERS


def test_a_running_cluster_gets_mirrors(make_cluster: MakeCluster) -> None:
    n1, n2 = fresh_machines(make_cluster, 2, hypervisor=True)
    token = said(n1, *INIT, "--shared-storage", SHARED).split()[-1]
    said(n2, "join", n1.address, token=token)
    for node in (n1, n2):
        equip(node, "vg0")
        with typed(node, "init", "--mirror", "vg0", start=restart, asks="restart corolistener") as running:
            assert "This node can hold mirrors" in output_at_end(node, running)
        assert own(node) == {"mirror_group": "vg0"}
    assert f'"{SHARED}", "/dev/mirror"' in n2.cli("settings", "show").stdout
    assert status(n2)["differences"] == []
