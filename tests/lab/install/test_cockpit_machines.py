"""What users ask of libvirt, also through Cockpit's page "Virtual machines", on Debian hosts that have no DNS."""

import pytest

from corolistener.cli.common.libvirt_defaults import QEMU_CONF
from lab import manual
from lab.cluster import NETWORK, NETWORK6, Cluster, Host, wait_for
from lab.install.test_install import found_cluster, install, invitation, members
from lab.install.test_install_vms import running, start_vm
from lab.machine import LIMIT_S, SHARED

pytestmark = pytest.mark.long

COCKPIT = "--live --p2p --persistent --undefinesource"
"""The flags of its Migrate, which cannot name an address for the memory."""
KEYGEN = ["corolistener", "config", "keygen", "--tls"]


def migrate(source: Host, target: Host, flags: str = f"{COCKPIT} --tls", name: str = "web", address: str = "") -> str:
    """Return libvirt's error, or wait until the cluster has followed. --unsafe is needed because the lab's share is no NFS."""
    uri = f"qemu+tls://{address or target.address}/system"
    done = source.run(["virsh", "migrate", *flags.split(), "--unsafe", name, uri], check=False)
    if done.returncode:
        return done.stderr
    await_managed(target, name)
    return ""


def await_managed(host: Host, name: str) -> None:
    def is_settled() -> bool:
        shown = host.run(["corolistener", "vm", "list"], check=False).stdout
        return [name, host.name, "running"] in [line.split()[:3] for line in shown.splitlines()]

    wait_for(is_settled, f"{name} is managed on {host.name}", every=0.5)


def libvirt_pid(host: Host) -> str:
    return host.show("libvirtd", "MainPID")["MainPID"]


@pytest.mark.quiet(
    *("vm-start-refused operation=migrate", "hypervisor-away", "vm-failed operation=suspend", "vm-not-moved"),
    *("ledger-alone", "disarmed"),
)
def test_migrate_needs_no_dns(rack: Cluster, package) -> None:
    """The warnings are expected: one migration is refused, libvirtd restarts after others, one fails, and the hosts leave."""
    first, second = hosts = rack.add_hosts(2, "vms")
    original = first.path(QEMU_CONF).read_bytes()
    found_cluster(hosts, package, vms=True)
    start_vm(rack, first, "web")
    assert "unencrypted" in migrate(first, second, COCKPIT)
    assert migrate(first, second, f"{COCKPIT} --tunnelled") == ""
    assert migrate(second, first, "--live --tls") == ""

    pid = libvirt_pid(second)
    second.run(KEYGEN)
    assert libvirt_pid(second) == pid, "a repetition restarts nothing"

    second.run(["corolistener", "vm", "migrate", "web", "--to", second.name])
    for each in hosts:  # as the previous release has left them
        each.path(QEMU_CONF).write_bytes(original)
    first.run(["systemctl", "restart", "libvirtd"])
    wait_for(lambda: "resolve" in migrate(second, first), "the target offers its host name", every=1)
    assert "restarted libvirt" in second.run(KEYGEN).stdout
    first.run(KEYGEN)
    wait_for(lambda: migrate(second, first) == "", "both daemons have found libvirt again", every=1)

    second.run(["corolistener", "leave", "--yes"], timeout=3 * LIMIT_S)
    first.run(["corolistener", "node", "edit", second.name, "--address", f"{NETWORK}.212"])
    second.power_off()
    rack.unplug(second)
    second.number = 212
    second.power_on()
    wait_for(lambda: members(second) == 2, "the host is back", every=1)
    wait_for(lambda: migrate(first, second) == "", "it takes a VM at its new address", every=1)

    second.run(["corolistener", "leave", "--remove", "--forget", "--yes"], timeout=3 * LIMIT_S)
    first.run(["corolistener", "leave", "--forget", "--yes"], timeout=3 * LIMIT_S)
    assert [each.path(QEMU_CONF).read_bytes() for each in hosts] == [original, original]
    assert first.run(["virsh", "domstate", "web"]).stdout.strip() == "running"
    assert rack.storage.counts("web").starts == 1


def test_a_ring_with_ipv6(rack: Cluster, package) -> None:
    first, second = hosts = rack.add_hosts(2, "vms")
    for each in hosts:
        install(each, package)
    init = f"corolistener init --yes --name lab --vms qemu:///system --shared-storage {SHARED}"
    join, token = invitation(first.run([*init.split(), "--address", f"{NETWORK6}:{first.number}"]).stdout)
    second.run(join, input=token)
    start_vm(rack, first, "web")
    assert migrate(first, second, address=f"[{NETWORK6}:{second.number}]") == ""
    assert migrate(second, first, "--live --tls", address=f"[{NETWORK6}:{first.number}]") == ""


def test_a_job_of_libvirt_is_not_aborted(rack: Cluster, package) -> None:
    (first,) = hosts = rack.add_hosts(1, "vms")
    original = first.path(QEMU_CONF).read_bytes()
    found_cluster(hosts, package, vms=True)
    start_vm(rack, first, "web")
    first.path("/root/backup.xml").write_text(
        "<domainbackup mode='pull'><server name='localhost' port='10809'/></domainbackup>"
    )
    first.run(["virsh", "backup-begin", "web", "/root/backup.xml"])
    first.path(QEMU_CONF).write_bytes(original)
    pid = libvirt_pid(first)
    assert "`systemctl restart libvirtd`" in first.run(KEYGEN).stderr
    assert libvirt_pid(first) == pid
    assert "Backup" in first.run(["virsh", "domjobinfo", "web"]).stdout
    assert "web" in running(first)


def test_a_new_vm_lands_on_the_share(rack: Cluster, package) -> None:
    first, second = hosts = rack.add_hosts(2, "everyday")
    found_cluster(hosts, package, vms=True)
    create = "virt-install --connect qemu:///system --os-variant generic --memory 64 --network none --noautoconsole --import"
    first.run(f"{create} --name local --disk size=0.01,format=qcow2".split())  # this makes the usual pool `default`
    first.run(f"{create} --name readme --disk {SHARED}/readme.qcow2,size=0.01".split())  # and this a pool for the share
    commands = [each.replace("/srv/vms", SHARED) for each in manual.commands("vms", "Cockpit")]
    for each in hosts:
        for command in commands:
            each.run(command.split(), check=each is first or command not in commands[:2])
    first.run(f"{create} --name new --disk size=0.01,format=qcow2".split())  # Cockpit names no pool either
    assert f"{SHARED}/images/new.qcow2" in first.run(["virsh", "domblklist", "new"]).stdout
    await_managed(first, "new")
    assert migrate(first, second, name="new") == ""
    assert first.run(["virsh", "domstate", "local"]).stdout.strip() == "running"

    second.run(["virsh", "autostart", "new"])
    wait_for(lambda: not second.run(["virsh", "list", "--autostart", "--name"]).stdout.strip(), "autostart is off again")
