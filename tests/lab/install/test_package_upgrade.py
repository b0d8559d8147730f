"""The package replaces that of the last release under running VMs, and refuses to skip a release."""

import re

from released import trees

from lab import packages
from lab.cluster import wait_for
from lab.install.test_install import checked, found_cluster, members, status
from lab.install.test_install_vms import migrate, running, start_vm
from lab.machine import LIMIT_S

VMS = ("web", "db")


def test_no_vm_notices_an_upgrade_from_the_last_release(rack, package, package_of):
    first, second = hosts = rack.add_hosts(2, "vms")
    found_cluster(hosts, package_of(trees.last_release()), vms=True)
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


def test_a_release_is_not_skipped_and_the_way_through_it_pauses_no_vm(rack, package, package_of):
    skipping, last = package_of(trees.last_refused_release()), package_of(trees.oldest_member())
    first, second = hosts = rack.add_hosts(2, "vms")
    found_cluster(hosts, skipping, vms=True)
    with rack.vm_witness() as witness:
        for host, name in zip(hosts, VMS, strict=True):
            start_vm(rack, host, name)
        wait_for(lambda: all(witness.running_on(name) for name in VMS), "the witness sees all VMs")
        before = witness.intervals()

        assert "this host runs" in refusal_of(first, package)
        wait_for(lambda: members(first) == 2, "the old daemon is a member")
        upgraded(first, last)
        wait_for(lambda: "keeper-replaced" in first.journal("-u", "corolistener"), "that upgrade is complete")
        assert "another member runs" in refusal_of(first, package)
        wait_for(lambda: members(first) == 2, "the old daemon is a member")
        upgraded(second, last)
        for host in hosts:
            upgraded(host, package)
        assert witness.intervals() == before, "no VM was paused or moved"
        checked(first)
    witness.assert_never_twice()


def test_the_printed_steps_upgrade_a_cluster_cold_and_later_a_host_that_was_off(rack, package, package_of):
    first, second, late = hosts = rack.add_hosts(3, "vms")
    found_cluster(hosts, package_of(trees.last_refused_release()), vms=True)
    with rack.vm_witness() as witness:
        start_vm(rack, first, "web")
        start_vm(rack, late, "db")
        late.run(["systemctl", "poweroff"], check=False)
        wait_for(lambda: not late.on, f"{late.name} has shut down", 3 * LIMIT_S)

        follow_steps([first, second], refusal_of(first, package), package)
        wait_for(lambda: running(first) == set(VMS) and all(map(witness.running_on, VMS)), "the VMs run again", 3 * LIMIT_S)
        before = witness.intervals()

        late.power_on()
        wait_for(lambda: status(late)["version"], "the old daemon runs")
        assert "do not stop the daemon" in refusal_of(late, package)
        upgraded(late, package_of(trees.oldest_member()), hosts=3)
        upgraded(late, package, hosts=3)
        wait_for(lambda: [members(host) for host in hosts] == [3, 3, 3], "all hosts are members")
        assert len({status(host)["version"] for host in hosts}) == 1
        assert witness.intervals() == before, "no VM was paused or moved"

        checked(first)
        migrate("db", late, witness)
        assert [witness.starts(name) for name in VMS] == [2, 2]
    witness.assert_never_twice()


def refusal_of(host, package):
    """Return what apt prints when the package refuses the upgrade. The former package must stay installed, and whole."""
    query = ["dpkg-query", "--show", "--showformat=${Status} ${Version}", "corolistener"]
    before = host.run(query).stdout
    changed_files = host.run(["dpkg", "--verify", "corolistener"]).stdout
    keeper = host.show("corolistener-keeper", "MainPID")
    done = install(host, package, check=False)
    print(done.stdout, done.stderr)
    assert done.returncode != 0
    assert host.run(query).stdout == before
    assert host.run(["dpkg", "--verify", "corolistener"]).stdout == changed_files
    assert host.show("corolistener-keeper", "MainPID") == keeper
    return done.stdout + done.stderr


def follow_steps(hosts, refusal, package):
    """Type each numbered step of the refusal on one host after the other."""
    steps = re.findall(r"(?m)^  \d\. (.+?)\r?$", refusal)
    assert len(steps) == 3, refusal
    for step in steps:
        for host in hosts:
            if step == "install this package":
                install(host, package)
            else:
                host.run(step.split(), timeout=10 * LIMIT_S)


def install(host, package, check=True):
    host.put(package, "/root")
    return host.run(["apt-get", "install", "-y", f"/root/{package.name}"], timeout=packages.BUILD_LIMIT_S, check=check)


def upgraded(host, package, hosts=2):
    """Return the new version, on which dpkg, the command and the daemon agree. apt would refuse one that sorts lower."""
    install(host, package)
    version = host.run(["dpkg-query", "--show", "--showformat=${Version}", "corolistener"]).stdout.replace("~", ".")
    assert host.run(["corolistener", "--version"]).stdout == f"corolistener {version}\n"
    wait_for(lambda: status(host)["version"] == version and members(host) == hosts, "the new version is a member")
    return version
