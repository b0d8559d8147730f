"""Debian hosts with Debian's libvirt and machined, made a cluster by install.md: their VMs never notice the administrator."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import manual
from lab.cluster import Cluster, Host, wait_for
from lab.hypervisor import domain_xml
from lab.install.test_install import CONF, assert_check_passes, count_members, found_cluster, status, upgrade
from lab.machine import LIMIT_S
from lab.vm_witness import VmWitness

VMS = ("web", "db", "mail")
AUTHKEY = "/etc/corosync/authkey"


def start_vm(rack: Cluster, host: Host, name: str) -> None:
    """Start a new VM with virsh, and wait until the cluster manages it."""
    rack.storage.create_image(name)
    rack.storage.image(name).chmod(0o666)
    host.path("/root/vm.xml").write_text(domain_xml(name, kvm=False))
    host.run(["virsh", f"define /root/vm.xml; start {name}"])
    wait_for(lambda: name in running_vms(host) and rack.storage.counts(name).starts, f"{name} runs and is managed", every=0.5)


def running_vms(host: Host) -> set[str]:
    """Return the VMs that run and do not move, as this host's daemon knows."""
    listed = json.loads(host.run(["corolistener", "vm", "list", "--json"], check=False).stdout or '{"vms": []}')
    return {each["name"] for each in listed["vms"] if each["state"] == "running"}


def migrate(name: str, to: Host, witness: VmWitness) -> None:
    """Migrate a VM live."""
    to.run(["corolistener", "vm", "migrate", name, "--to", to.name])
    wait_for(lambda: witness.running_on(name) == [to.name], f"{name} runs on {to.name}")


def admits(server: Host, client: Host, pki: str = "") -> bool:
    """Return whether libvirt lets a client in that has its usual certificates, or those in the directory `pki`."""
    uri = f"qemu+tls://{server.address}/system?no_verify=1" + (f"&pkipath={pki}" if pki else "")
    return client.run(["virsh", "--connect", uri, "hostname"], check=False).returncode == 0


def copy_pki(host: Host, directory: str, *names: str) -> None:
    """Copy a CA, a certificate and its key from /etc/pki into a directory for `admits`."""
    for name, copy in zip(names, ("cacert", "clientcert", "clientkey"), strict=True):
        host.run(["install", "-D", "-m", "600", f"/etc/pki/{name}.pem", f"{directory}/{copy}.pem"])


def rotate(hosts: list[Host], witness: VmWitness) -> None:
    """A VM migrates in both halves of the rotation. The ring never changes, and at the end old certificates are worthless."""
    first, second, third = hosts
    copy_pki(first, "/root/old", "CA/cacert", "libvirt/clientcert", "libvirt/private/clientkey")
    copy_pki(first, "/root/qemu", "qemu/ca-cert", "qemu/client-cert", "qemu/client-key")
    assert admits(second, first, "/root/old")
    assert not admits(second, first, "/root/qemu")
    old, ring = first.path(AUTHKEY).read_bytes(), status(first)["ring"]
    (step,) = manual.steps("operations", "Rotate the key")
    with ThreadPoolExecutor() as pool:
        rotating = pool.submit(second.run, step.command.split(), timeout=3 * LIMIT_S)
        wait_for(lambda: "keyfile" in third.path(CONF).read_text() or rotating.done(), "the ring has the new key")
        migrate("web", third, witness)
        wait_for(lambda: "keyfile" not in third.path(CONF).read_text() or rotating.done(), "all use the new key")
        migrate("web", first, witness)
        assert not manual.lacking(step.shown, rotating.result().stdout)
    (new,) = {each.path(AUTHKEY).read_bytes() for each in hosts}
    assert new != old
    assert status(first)["ring"] == ring
    for each in hosts:
        assert not list(each.path("/etc/corosync").glob("authkey.*"))
        assert "miss_count_const" not in each.path(CONF).read_text()
        assert admits(each, first)
        assert not admits(each, first, "/root/old")


def reboot(host: Host, witness: VmWitness) -> None:
    """Reboot a host that has VMs. Its corosync then reads the key from the disk, so the others must really use that."""
    assert [name for name in VMS if witness.running_on(name) == [host.name]]
    host.run(["systemctl", "reboot"], check=False)
    wait_for(lambda: not host.on, f"{host.name} has shut down", 3 * LIMIT_S)
    wait_for(lambda: all(witness.running_on(name) for name in VMS), "all VMs run")
    host.power_on()
    wait_for(lambda: count_members(host) == 3 and running_vms(host) == set(VMS), f"{host.name} is a member again", every=0.5)


def test_vms_run_through_an_upgrade_a_new_key_reboots_and_a_purge(rack: Cluster, package: Path, newer: Path) -> None:
    hosts = rack.add_hosts(3, "vms")
    first, _, third = hosts
    said = found_cluster(hosts, package, vms=True)
    assert "`corolistener check` finds:\n" in said, "these hosts have no watchdog"
    with rack.vm_witness() as witness:
        for each, name in zip(hosts, VMS, strict=True):
            start_vm(rack, each, name)
            assert name in each.run(["machinectl", "list"]).stdout
            assert each.show("libvirt-guests", "UnitFileState") == {"UnitFileState": "enabled"}
        assert_check_passes(first)

        wait_for(lambda: all(witness.running_on(name) for name in VMS), "the witness sees all VMs")
        before = witness.intervals()
        upgrade(hosts, newer)
        assert witness.intervals() == before, "no VM was paused or moved"

        rotate(hosts, witness)
        reboot(first, witness)

        third.run(["corolistener", "leave", "--remove", "--yes"], timeout=3 * LIMIT_S)
        assert admits(third, first)
        third.run(["dpkg", "--purge", "corolistener"], timeout=3 * LIMIT_S)
        assert not admits(third, first)
        assert not list(third.path("/etc/pki").rglob("*.pem"))
        assert not list(third.path("/etc/corosync").glob("*authkey*"))
        third.run(["systemctl", "restart", "libvirtd"])
        third.run(["virsh", "list"])
        assert [witness.starts(name) for name in VMS] == [1, 1, 1], "every move was live"
    witness.assert_never_twice()
