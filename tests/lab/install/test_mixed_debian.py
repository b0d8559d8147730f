"""The hosts are upgraded one at a time. A VM that was made on Debian 12 fails over to there from Debian 13."""

import base64
import gzip
import json
from pathlib import Path

import pytest

from corolistener.effects.vm.domain_xml import canonical_definition
from lab import everyday, guest, host
from lab.cluster import CHECKOUT, Cluster, Host, wait_for
from lab.install.test_everyday import shell
from lab.install.test_install import SERVICE, init_and_join, members
from lab.install.test_install_vms import running
from lab.machine import SHARED

pytestmark = pytest.mark.long

TRIXIE = CHECKOUT / ".host/trixie/root"
KINDS = {
    "q35": "--machine q35 --vcpus sockets=1,cores=1,threads=1 --graphics vnc --sound default",
    "watchdog": "--machine q35 --watchdog i6300esb,action=poweroff",
    "named": "--memory 128 --boot loader=/usr/share/OVMF/OVMF_CODE_4M.fd,loader.readonly=yes,loader.type=pflash",
    "selected": "--memory 128 --machine q35 --boot uefi --tpm emulator",
}


def stored_definition(machine: Host, name: str) -> str:
    return str(json.loads(machine.run(["corolistener", "vm", "show", name, "--json"]).stdout)["definition"])


def test_vms_that_have_been_on_debian_13_boot_on_12(rack: Cluster, package: Path) -> None:
    if host.RELEASE or not TRIXIE.with_name("everyday").exists():
        pytest.skip("needs hosts of both releases: scripts/setup hosts, also with LAB_RELEASE=trixie")
    (old,) = rack.add_hosts(1, "everyday")
    (new,) = rack.add_hosts(1, "everyday", TRIXIE)
    for each in (old, new):
        each.put(package, "/root")
        each.path("/etc/systemd/system/manager.service").write_text(SERVICE)
        shell(each)("dpkg -i /root/*.deb")
    init_and_join([old, new], vms=True)
    image = base64.b64encode(gzip.compress(guest.image())).decode()
    for name, options in KINDS.items():
        start = everyday.START.format(vm=name, directory=SHARED, image=image)
        shell(old)(f"{start}image $at.qcow2; $new --name $vm --import --disk $at.qcow2,cache=none,bus=virtio {options}")
    wait_for(lambda: running(old) == set(KINDS), "the VMs are managed", every=1)
    made = {name: stored_definition(old, name) for name in KINDS}

    old.run(["corolistener", "drain", old.name])
    old.run(["corolistener", "maintenance", old.name, "off", "--stay"])
    new.run(["corolistener", "vm", "restart", "selected", "--force"])
    wait_for(lambda: stored_definition(old, "selected") != made["selected"], "the firmware's files are stored", every=1)
    assert [stored_definition(old, name) for name in ("q35", "watchdog")] == [made["q35"], made["watchdog"]]
    assert "itco" in shell(new)("virsh dumpxml q35")
    for name in KINDS:
        asked = shell(new)(f"virsh dumpxml --inactive --security-info {name}")
        assert canonical_definition(new.path(f"/etc/libvirt/qemu/{name}.xml").read_text()) == canonical_definition(asked)
    wait_for(lambda: "4 of 4 VMs" in shell(old)(f"corolistener plan --lose {new.name} || true"), "all would fit", every=1)

    new.power_off()
    wait_for(lambda: members(old) == 1, "the host is lost", every=1)
    old.run(["corolistener", "fence", "--confirm", new.name])
    wait_for(lambda: set(shell(old)("virsh list --name --state-running").split()) == set(KINDS), "all boot", every=2)
