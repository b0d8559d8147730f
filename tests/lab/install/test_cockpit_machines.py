"""What users ask of libvirt, also through Cockpit's page "Virtual machines", on Debian hosts that have no DNS."""

import pytest

from corolistener.cli.common.libvirt_defaults import QEMU_CONF
from lab import manual
from lab.cluster import NETWORK6, Cluster, Host, wait_for
from lab.cockpit import Cockpit, add_administrator
from lab.install.test_install import form_pair, found_cluster, install
from lab.install.test_install_vms import start_vm
from lab.machine import LIMIT_S, SHARED
from lab.page import NO_BROWSER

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


def keep_a_job_alive(host: Host, original: bytes) -> None:
    """While libvirt has a job, `config keygen --tls` leaves its restart to the user."""
    host.path("/root/backup.xml").write_text("<domainbackup mode='pull'><server name='localhost' port='10809'/></domainbackup>")
    host.run(["virsh", "backup-begin", "web", "/root/backup.xml"])
    host.path(QEMU_CONF).write_bytes(original)
    pid = libvirt_pid(host)
    assert "`systemctl restart libvirtd`" in host.run(KEYGEN).stderr
    assert libvirt_pid(host) == pid
    assert "Backup" in host.run(["virsh", "domjobinfo", "web"]).stdout
    host.run(["virsh", "domjobabort", "web"])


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

    keep_a_job_alive(first, original)

    second.run(["corolistener", "leave", "--remove", "--forget", "--yes"], timeout=3 * LIMIT_S)
    first.run(["corolistener", "leave", "--forget", "--yes"], timeout=3 * LIMIT_S)
    assert [each.path(QEMU_CONF).read_bytes() for each in hosts] == [original, original]
    assert first.run(["virsh", "domstate", "web"]).stdout.strip() == "running"
    assert rack.storage.counts("web").starts == 1


@pytest.mark.skipif(bool(NO_BROWSER), reason=NO_BROWSER)
def test_a_vm_that_cockpit_creates_is_protected_in_a_ring_with_ipv6(rack: Cluster, package) -> None:
    """The first host has pools already. The second is fresh, and has no pool `default`."""
    first, second = hosts = rack.add_hosts(2, "cockpit")
    for each in hosts:
        install(each, package)
    form_pair(first, second, "--address", f"{NETWORK6}:{first.number}")
    add_administrator(first)
    create = "virt-install --connect qemu:///system --os-variant generic --memory 64 --network none --noautoconsole --import"
    first.run(f"{create} --name local --disk size=0.01,format=qcow2".split())  # this makes the usual pool `default`
    first.run(f"{create} --name readme --disk {SHARED}/readme.qcow2,size=0.01 --noreboot".split())  # and this one for the share
    commands = [each.replace("/srv/vms", SHARED) for each in manual.commands("vms", "Cockpit")]
    for host, needed in ((first, commands), (second, commands[2:])):
        host.ip("route add default dev vmbr0")  # as on a real host; virt-install takes the bridge of that route
        for command in needed:
            host.run(command.split())
    first.run(["xorrisofs", "-quiet", "-o", f"{SHARED}/installer.iso", "/etc/hostname"])

    with Cockpit(first) as page:
        page.log_in(administrative=True)
        page.shows("2 of 2")
        page.go_to("machines")
        page.press("#create-new-vm")
        page.fill_in("#vm-name", "new")
        page.choose("#source-type", "file")
        page.fill_in("#source-file-group input", f"{SHARED}/installer.iso")
        page.shows("installer.iso", within="[role=listbox]")
        page.press("[role=listbox] button")
        page.press("#os-select-group .pf-c-select__toggle-button")
        page.press("#os-select button")  # the first system, because Cockpit hides those whose support has ended
        page.fill_in("#storage-limit", "1")
        page.press("#create-and-run")
        await_managed(first, "new")
        assert f"{SHARED}/images/new.qcow2" in first.run(["virsh", "domblklist", "new"]).stdout

        page.go_to("corolistener")
        page.shows("new", within="#node-1")
        page.press("nav a[href='#/vms']")
        page.press("#migrate-new")
        page.press("#agree")
        page.shows(f"new runs on {second.name}", within="#reports")

    second.run(["virsh", "autostart", "new"])
    wait_for(lambda: not second.run(["virsh", "list", "--autostart", "--name"]).stdout.strip(), "autostart is off again")
    assert migrate(second, first, name="new", address=f"[{NETWORK6}:{first.number}]") == ""
    assert first.run(["virsh", "domstate", "local"]).stdout.strip() == "running"
