"""The package replaces that of the last release under running VMs, and refuses to skip a release."""

import re

from released import trees

from lab import manual, packages
from lab.cluster import wait_for
from lab.install.test_install import assert_check_passes, count_members, form_pair, found_cluster, status
from lab.install.test_install_vms import migrate, running_vms, start_vm
from lab.machine import LIMIT_S
from lab.typist import Typist

VMS = ("web", "db")


def test_no_vm_notices_an_upgrade_from_the_last_release(rack, package, package_of):
    """The commands are those of operations.md. The first host is rolled back once."""
    first, second = hosts = rack.add_hosts(2, "vms")
    upgrade, wait, look = manual.steps("operations", "Upgrade")
    for host in hosts:
        install(host, package_of(trees.last_release()))
        host.run(["sh", "-c", "cd /root && mkdir former && mv corolistener_*.deb former"])
        host.put(package, "/root")
    with Typist(hosts) as typist, rack.vm_witness() as witness:
        form_pair(first, second)
        old = status(first)["version"]
        for host, name in zip(hosts, VMS, strict=True):
            start_vm(rack, host, name)
        wait_for(lambda: all(witness.running_on(name) for name in VMS), "the witness sees all VMs")
        before = witness.intervals()

        typist.type(upgrade)
        typist.type(wait)
        assert await_installed_version(first) != old
        typist.repeat(look)
        for step in manual.steps("operations", "Roll an upgrade back"):
            typist.type(step, given="y\n")
        assert await_installed_version(first) == old

        for host in hosts:
            typist.type(upgrade, on=host)
            assert await_installed_version(host) != old
        assert witness.intervals() == before, "no VM was paused or moved"

        assert_check_passes(first)
        migrate("web", second, witness)
        assert [witness.starts(name) for name in VMS] == [1, 1]
    witness.assert_never_twice()


def test_the_printed_steps_upgrade_a_cluster_cold_and_later_a_host_that_was_off(rack, package, package_of):
    """db returns to its host when all members have been healthy for `hold_off_s`. That must not happen amid the upgrades."""
    first, second, late = hosts = rack.add_hosts(3, "vms")
    found_cluster(hosts, package_of(trees.last_refused_release()), vms=True)
    with rack.vm_witness() as witness:
        start_vm(rack, first, "web")
        start_vm(rack, late, "db")
        first.run(["corolistener", "settings", "set", "vms.hold_off_s=3600"])
        late.run(["systemctl", "poweroff"], check=False)
        wait_for(lambda: not late.on, f"{late.name} has shut down", 3 * LIMIT_S)

        follow_steps([first, second], refusal_of(first, package), package)
        wait_for(lambda: running_vms(first) == set(VMS) and all(map(witness.running_on, VMS)), "the VMs run again", 3 * LIMIT_S)
        before = witness.intervals()

        late.power_on()
        wait_for(lambda: status(late)["version"], "the old daemon runs")
        assert "do not stop the daemon" in refusal_of(late, package)
        for each in (package_of(trees.oldest_member()), package):
            install(late, each)
            await_installed_version(late, hosts=3)
        wait_for(lambda: [count_members(host) for host in hosts] == [3, 3, 3], "all hosts are members")
        assert len({status(host)["version"] for host in hosts}) == 1
        assert witness.intervals() == before, "no VM was paused or moved"

        assert_check_passes(first)
        first.run(["corolistener", "settings", "set", "vms.hold_off_s=1"])
        wait_for(lambda: witness.running_on("db") == [late.name], "db has returned")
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


def await_installed_version(host, hosts=2):
    """Return the version, when dpkg, the command and the daemon agree on it, and the host is a member."""
    version = host.run(["dpkg-query", "--show", "--showformat=${Version}", "corolistener"]).stdout.replace("~", ".")
    assert host.run(["corolistener", "--version"]).stdout == f"corolistener {version}\n"
    wait_for(lambda: status(host)["version"] == version and count_members(host) == hosts, "the new version is a member")
    return version
