"""`import` of a cluster that Debian's pcs has made, and in which Pacemaker runs."""

import subprocess
from pathlib import Path

from lab import pcs
from lab.cluster import Cluster, wait_for
from lab.install.test_install import CLOUD_IP, CONF, count_members, install, invitation
from lab.machine import LIMIT_S

VM = "<primitive id='web' class='ocf' provider='heartbeat' type='VirtualDomain'/>"
CIB = "/var/lib/pacemaker/cib/cib.xml"


def test_corosync_and_pacemaker_go_on_running(rack: Cluster, package: Path) -> None:
    """As long as Pacemaker has a VM, the import is refused. Afterwards, pcs can still read corosync.conf."""
    hosts = rack.add_hosts(3, "pcs")
    first, *others = hosts
    pcs.set_up(hosts, CLOUD_IP)
    before = [(each.show("corosync", "MainPID"), each.show("pacemaker", "MainPID"), each.holds(CLOUD_IP)) for each in hosts]
    for each in hosts:
        install(each, package)

    first.run(["cibadmin", "--create", "--scope", "resources", "--xml-text", VM])
    wait_for(lambda: "VirtualDomain" in first.path(CIB).read_text(), "Pacemaker has stored the VM")
    refused = first.run(["corolistener", "import"], check=False)
    assert refused.returncode == 1
    assert "Pacemaker also manages VMs (web)" in refused.stderr
    first.run(["cibadmin", "--delete", "--xml-text", VM])
    wait_for(lambda: all("VirtualDomain" not in each.path(CIB).read_text() for each in hosts), "Pacemaker has no VM")

    said = first.path("/root/said")
    with said.open("w") as out, first.popen(["corolistener", "import"], stdout=out, stderr=subprocess.STDOUT) as importing:
        try:
            wait_for(lambda: "for this token" in said.read_text() or importing.poll() is not None, "it prints the token")
            words, token = invitation(said.read_text())
            for each in others:
                each.run(words, input=token)
            assert importing.wait(LIMIT_S) == 0, said.read_text()
        finally:
            importing.kill()

    assert f"Pacemaker holds {CLOUD_IP} and will keep it" in said.read_text()
    assert [count_members(each) for each in hosts] == [3, 3, 3]
    wait_for(lambda: len({each.path(CONF).read_text() for each in hosts}) == 1, "all have the same file")
    assert "prio: 100" in first.path(CONF).read_text()
    after = [(each.show("corosync", "MainPID"), each.show("pacemaker", "MainPID"), each.holds(CLOUD_IP)) for each in hosts]
    assert after == before
    assert "Cluster Name: web" in first.run(["pcs", "cluster", "config"]).stdout
