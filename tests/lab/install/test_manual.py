"""The tasks of the manual on Debian hosts with the package. The commands come from the pages."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from lab import manual
from lab.cluster import NETWORK, Cluster, Host, wait_for
from lab.conftest import NEWER
from lab.install.test_install import CLOUD_IP, CONF, checked, found_cluster, install, members, status
from lab.install.test_install_vms import migrate, running, start_vm
from lab.packages import BUILD_LIMIT_S
from lab.vm_witness import VmWitness

NEW_NUMBER = 213


@dataclass
class Site:
    """A cluster with the VM `web`. `hosts` stand for n1, n2 ... of the pages, and for the addresses 192.0.2.1, 192.0.2.2 ..."""

    rack: Cluster
    hosts: list[Host]
    package: Path
    witness: VmWitness

    def type(self, host: Host, command: str, given: str = "", code: int = 0) -> str:
        """Run a command of a page with the lab's names and addresses, and return its output."""
        addresses = {str(number): each.address for number, each in enumerate(self.hosts, 1)} | {"13": f"{NETWORK}.{NEW_NUMBER}"}
        command = re.sub(r"\bn([1-3])\b", lambda found: self.hosts[int(found[1]) - 1].name, command)
        command = re.sub(r"192\.0\.2\.(\d+)", lambda found: addresses[found[1]], command)
        done = host.run(["sh", "-c", f"cd /root && {command}"], input=given, check=False, timeout=BUILD_LIMIT_S)
        print(f"{host.name}# {command}\n{done.stdout}{done.stderr}")
        assert done.returncode == code, command
        return done.stdout + done.stderr

    def play(self, host: Host, page: str, heading: str) -> list[str]:
        """Type all commands of a section on one host."""
        return [self.type(host, each) for each in manual.commands(page, heading)]

    def until(self, condition: Callable[[], object], what: str) -> None:
        wait_for(condition, what, 240, every=0.5)

    def whole(self) -> None:
        """Wait until all hosts are members, and know that the VM runs."""
        self.until(lambda: all(members(each) == 3 and "web" in running(each) for each in self.hosts), "the cluster is whole")

    def reinstall(self, place: int) -> Host:
        """Put a fresh machine with the package in the place of a dead host, with the same name and address."""
        old = self.hosts[place]
        self.rack.unplug(old)
        new = Host(old.name, old.directory.with_name(f"{old.directory.name}-new"), self.rack.plug, old.number, "vms")
        self.rack.stations[self.rack.stations.index(old)] = self.hosts[place] = new
        new.install()
        new.power_on()
        install(new, self.package)
        return new

    def take_place(self, new: Host, add: str, join: str) -> None:
        """Type `node add` on n1, and `join` with its token on the new machine."""
        (token,) = re.findall(r"within an hour: (\w+\n)", self.type(self.hosts[0], add))
        self.type(new, join, token)


def look_and_maintain(site: Site) -> None:
    first, _, third = site.hosts
    looks = manual.commands("operations", "Look at the cluster")
    shown = "".join(site.type(first, each, code=int(" plan " in each)) for each in looks)  # these hosts cannot be fenced
    assert "nothing could prove that a lost node is off" in shown
    assert "1 of 1 VM would go to other nodes" in shown
    site.play(first, "operations", "Maintenance")
    site.until(lambda: site.witness.running_on("web") not in ([], [third.name]), "the VM runs on another node")
    migrate("web", third, site.witness)
    assert "the panic is over" in site.play(first, "operations", "Stop all decisions")[-1]
    site.play(first, "troubleshooting", "Report a bug")


def upgrade(site: Site, newer: Path) -> None:
    site.whole()
    before = site.witness.intervals()
    for each in site.hosts:
        each.path(f"/root/{site.package.name}").rename(each.path("/root/old.deb"))
        each.path(f"/root/corolistener_{NEWER}.deb").write_bytes(newer.read_bytes())
        site.play(each, "operations", "Upgrade")
        assert status(each)["version"] == NEWER
    assert site.witness.intervals() == before, "the VM was neither paused nor moved"


def a_vm_does_not_start(site: Site) -> None:
    first, image = site.hosts[0], site.rack.storage.image("web")
    show, events, start = manual.commands("troubleshooting", "A VM does not start")
    site.type(first, "corolistener vm stop web --force")
    assert "marked as off" in site.type(first, show)
    image.chmod(0o000)
    site.type(first, start, code=1)
    site.until(lambda: "failed to run on" in first.run(show.split()).stdout, "other nodes have tried")
    assert "Permission denied" in site.type(first, show)
    assert "vm-failed" in site.type(first, events)
    image.chmod(0o666)
    site.type(first, start)
    site.whole()


def change_the_address(site: Site) -> None:
    first, _, third = site.hosts
    leave, edit, *start = manual.commands("operations", "Change the address of a node")
    site.type(third, leave)
    site.type(first, edit)
    third.ip(f"addr del {third.address}/24 dev vmbr0", f"addr add {NETWORK}.{NEW_NUMBER}/24 dev vmbr0")
    third.number = NEW_NUMBER
    for each in start:
        site.type(third, each)
    site.whole()
    checked(third)
    migrate("web", third, site.witness)


def replace_a_dead_node(site: Site) -> None:
    first, _, third = site.hosts
    confirm, add, join, check = manual.commands("operations", "Replace a dead node")
    nodeid = status(third)["node"]["id"]
    third.power_off()
    site.until(lambda: members(first) == 2, "the node is lost")
    site.until(lambda: "waiting for proof" in first.run(["corolistener", "vm", "show", "web"]).stdout, "the VM waits")
    site.type(first, confirm)
    site.until(lambda: site.witness.running_on("web"), "the VM runs elsewhere")
    new = site.reinstall(2)
    site.take_place(new, add, join)
    site.whole()
    checked(new, check)
    assert status(new)["node"]["id"] == nodeid
    migrate("web", new, site.witness)


def lose_the_majority(site: Site) -> None:
    first, second, third = site.hosts
    second.power_off()
    third.power_off()
    site.until(lambda: not status(first)["quorate"], "the survivor has no quorum")
    recover, listing = manual.commands("troubleshooting", "The majority is lost")
    assert "this may be lost" in site.type(first, recover, code=1)
    site.type(first, f"{recover} --yes")
    site.until(lambda: site.witness.running_on("web") and first.holds(CLOUD_IP), "VM and cloud IP are back")
    assert "web" in site.type(first, listing)
    _, add, join, _ = manual.commands("operations", "Replace a dead node")
    site.take_place(site.reinstall(1), add.replace("192.0.2.3", "192.0.2.2"), join)
    site.until(lambda: members(first) == 2 and len(status(first)["ledger"]["without"]) == 1, "the new node has its vote")
    assert "the ledger is open" in site.type(first, manual.commands("troubleshooting", "The ledger does not open")[0], code=1)
    site.play(first, "troubleshooting", "A lost node is not proven off")


def change_the_file(site: Site) -> None:
    first, second, _ = site.hosts
    show, diff, push, log, priority = manual.commands("operations", "Change corosync.conf")
    site.type(first, show)
    site.type(first, "echo '# a comment' >>new.conf")
    assert "+# a comment" in site.type(first, diff)
    for each in (push, log, priority):
        site.type(first, each)
    assert "# a comment" in second.path(CONF).read_text()
    site.until(lambda: second.holds(CLOUD_IP), "n2 is master")


def remove_the_dead_node(site: Site) -> None:
    site.type(site.hosts[0], manual.commands("operations", "Remove a node")[1])
    assert len(status(site.hosts[0])["nodes"]) == 2


def add_and_remove_a_node(site: Site) -> None:
    first = site.hosts[0]
    (new,) = site.rack.add_hosts(1, "vms")
    site.hosts.append(new)
    install(new, site.package)
    site.take_place(new, *manual.commands("operations", "Add a node"))
    assert [each["name"] for each in status(first)["nodes"] if each["member"]][-1] == "n4"
    site.type(new, manual.commands("operations", "Remove a node")[0])
    assert len(status(first)["nodes"]) == 2


def test_the_tasks_of_the_manual(rack: Cluster, package: Path, newer: Path) -> None:
    hosts = rack.add_hosts(3, "vms")
    found_cluster(hosts, package, vms=True)
    with rack.vm_witness() as witness:
        site = Site(rack, hosts, package, witness)
        start_vm(rack, hosts[2], "web")
        site.whole()
        look_and_maintain(site)
        upgrade(site, newer)
        a_vm_does_not_start(site)
        change_the_address(site)
        replace_a_dead_node(site)
        lose_the_majority(site)
        remove_the_dead_node(site)
        change_the_file(site)
        add_and_remove_a_node(site)
    witness.assert_never_twice()
