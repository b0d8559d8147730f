"""The package replaces that of the last release under running VMs."""

from released import trees

from lab import packages
from lab.cluster import wait_for
from lab.install.test_install import checked, found_cluster, members, status
from lab.install.test_install_vms import migrate, start_vm

VMS = ("web", "db")


def test_no_vm_notices_an_upgrade_from_the_last_release(rack, package, tmp_path):
    first, second = hosts = rack.add_hosts(2, "vms")
    found_cluster(hosts, packages.build(tmp_path, trees.last_release()), vms=True)
    old = status(first)["version"]
    with rack.vm_witness() as witness:
        for host, name in zip(hosts, VMS, strict=True):
            start_vm(rack, host, name)
        wait_for(lambda: all(witness.running_on(name) for name in VMS), "the witness sees all VMs")
        before = witness.intervals()

        for host in hosts:
            assert upgraded(host, package) != old
        assert witness.intervals() == before, "no VM was paused or moved"

        checked(first)
        migrate("web", second, witness)
        assert [witness.starts(name) for name in VMS] == [1, 1]
    witness.assert_never_twice()


def upgraded(host, package):
    """Return the new version, on which dpkg, the command and the daemon agree. apt would refuse one that sorts lower."""
    host.put(package, "/root")
    host.run(["apt-get", "install", "-y", f"/root/{package.name}"], timeout=packages.BUILD_LIMIT_S)
    version = host.run(["dpkg-query", "--show", "--showformat=${Version}", "corolistener"]).stdout.replace("~", ".")
    assert host.run(["corolistener", "--version"]).stdout == f"corolistener {version}\n"
    wait_for(lambda: status(host)["version"] == version and members(host) == 2, "the new version is a member")
    return version
