"""The tasks of the manual that need systemd or the package, on Debian hosts. tests/lab/pages plays the others.

Hosts have neither a watchdog nor NFS, so an operator confirms that a dead host is off.
"""

import contextlib
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from lab import manual
from lab.cluster import NETWORK, Cluster, Host, wait_for
from lab.install.test_install import (
    EXAMPLES,
    UNSAFE,
    assert_check_passes,
    count_members,
    install,
    invitation,
    status,
    with_values,
)
from lab.install.test_install_vms import migrate, running_vms, start_vm
from lab.typist import Typist
from lab.vm_witness import VmWitness

NEW_NUMBER = 212


def until(condition: Callable[[], object], what: str) -> None:
    wait_for(condition, what, 240, every=1)


@dataclass
class Site:
    """A cluster with the VM `web`. `hosts` are the typist's machines."""

    rack: Cluster
    hosts: list[Host]
    package: Path
    witness: VmWitness
    typist: Typist

    def whole(self) -> None:
        """Wait until all hosts that are on are members, and know that the VM runs."""
        on = [each for each in self.hosts if each.on]
        until(lambda: all(count_members(each) == len(on) and "web" in running_vms(each) for each in on), "the cluster is whole")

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

    def admit(self, heading: str) -> None:
        """Type the `node add` of a section, and its `join` with the token."""
        add, join = manual.steps("operations", heading)
        (token,) = re.findall(r"within an hour: (\w+\n)", self.typist.type(add))
        self.typist.type(join, given=token)
        self.whole()


def found_a_pair(site: Site) -> None:
    first, second = site.hosts
    for each in site.hosts:
        install(each, site.package)
    example = first.path(f"{EXAMPLES}/corolistener.toml")
    example.write_text(with_values(example.read_text(), **UNSAFE))
    _, token = invitation(site.typist.type("corolistener init --yes --name lab --vms qemu:///system --shared-storage /srv/vms"))
    site.typist.type("corolistener join 192.0.2.1", on=second, given=token)
    start_vm(site.rack, second, "web")
    site.whole()


def change_the_address(site: Site) -> None:
    second = site.hosts[1]
    leave, edit, wait = manual.steps("operations", "Change the address of a node")
    site.typist.words["192.0.2.12"] = f"{NETWORK}.{NEW_NUMBER}"
    site.typist.type(leave)
    site.typist.type(edit)
    site.typist.words.clear()
    second.power_off()
    site.rack.unplug(second)
    second.number = NEW_NUMBER
    second.power_on()
    site.typist.type(wait)
    site.whole()
    assert_check_passes(second)
    assert f'migration_host = "{second.address}"' in second.path("/etc/libvirt/qemu.conf").read_text()
    migrate("web", second, site.witness)


def shut_down(host: Host) -> None:
    host.run(["systemctl", "poweroff"], check=False)
    until(lambda: not host.on, "the host has shut down")


def renumber_both_hosts(site: Site) -> None:
    first, second = site.hosts
    stop, edit, renew = manual.commands("operations", "Give both hosts new addresses")
    numbers = (NEW_NUMBER + 1, NEW_NUMBER + 2)
    site.typist.words.update({f"198.51.100.{place}": f"{NETWORK}.{each}" for place, each in enumerate(numbers, 1)})
    for host in (second, first):
        site.typist.type(stop, on=host)
        site.typist.type(edit, on=host)
    site.typist.words.clear()
    for host, number in zip(site.hosts, numbers, strict=True):
        shut_down(host)
        site.rack.unplug(host)
        host.number = number
    for host in site.hosts:
        host.power_on()
    site.whole()
    refusal = site.typist.type("corolistener vm migrate web", code=1)
    assert f"`{renew}`" in refusal
    assert "migrate_tls" not in refusal
    for host in site.hosts:
        site.typist.type(renew, on=host)
    for host in site.hosts:
        assert_check_passes(host)
        assert "corosync.conf" not in site.typist.type("corolistener status", on=host)
    site.typist.type("corolistener vm migrate web")


def leave_with_both_hosts_in_use(site: Site) -> None:
    """web ends up on n1, and db on n2."""
    first, second = site.hosts
    end, look, *keep = manual.steps("operations", "Undo init")
    if site.witness.running_on("web") != [first.name]:
        migrate("web", first, site.witness)
    start_vm(site.rack, second, "db")
    starts = site.witness.starts("web"), site.witness.starts("db")
    for step in (*keep, end, look):
        site.typist.type(step)
    assert (site.witness.starts("web"), site.witness.starts("db")) == starts
    assert [site.typist.type("virsh list --all --name", on=host).split() for host in site.hosts] == [["web"], ["db"]]
    shut_down(second)
    second.power_on()
    until(lambda: site.witness.running_on("db") == [second.name], "libvirt starts db at the boot")


def confirm_a_death_and_replace_the_node(site: Site) -> None:
    first, second = site.hosts
    listing, confirm = manual.steps("troubleshooting", "A lost node is not proven off")
    nodeid = status(second)["node"]["id"]
    second.power_off()
    until(lambda: count_members(first) == 1, "the node is lost")
    site.typist.repeat(listing)
    site.typist.type(confirm)
    until(lambda: site.witness.running_on("web") == [first.name], "the VM runs elsewhere")
    new = site.reinstall(1)
    site.admit("Replace a dead node")
    assert_check_passes(new)
    assert status(new)["node"]["id"] == nodeid


def add_a_node(site: Site) -> None:
    (new,) = site.rack.add_hosts(1, "vms")
    site.hosts.append(new)
    install(new, site.package)
    site.admit("Add a node")


def exit_with_78(site: Site) -> None:
    second = site.hosts[1]
    stamp = second.path("/var/lib/corolistener/format")
    good = stamp.read_text()
    stamp.write_text("99\n")
    site.typist.type("systemctl restart corolistener", on=second, code=1)
    for step in manual.steps("troubleshooting", "Exit status 78"):
        site.typist.repeat(step)
    stamp.write_text(good)
    site.typist.type("systemctl restart corolistener", on=second)
    site.whole()
    assert site.witness.starts("web") == 1, "the VM was held"


def take_the_cluster_apart(site: Site) -> None:
    first, _, third = site.hosts
    leave, remove = manual.steps("operations", "Remove a node")
    shut_down(third)
    site.typist.type(remove)
    site.typist.type(leave)
    assert len(status(first)["nodes"]) == 1
    for step in manual.steps("operations", "Undo init")[:2]:
        site.typist.type(step)
    assert site.witness.running_on("web") == [first.name]


@contextlib.contextmanager
def pair(rack: Cluster, package: Path) -> Iterator[Site]:
    hosts = rack.add_hosts(2, "vms")
    with Typist(hosts) as typist:
        with rack.vm_witness() as witness:
            site = Site(rack, hosts, package, witness, typist)
            found_a_pair(site)
            yield site
        witness.assert_never_twice()


def test_a_pair_is_repaired_grows_shrinks_and_ends(rack: Cluster, package: Path) -> None:
    with pair(rack, package) as site:
        exit_with_78(site)
        confirm_a_death_and_replace_the_node(site)
        add_a_node(site)
        take_the_cluster_apart(site)


def test_a_pair_moves_to_another_network_and_parts(rack: Cluster, package: Path) -> None:
    with pair(rack, package) as site:
        change_the_address(site)
        renumber_both_hosts(site)
        leave_with_both_hosts_in_use(site)
