"""One host is upgraded as the guide says. A VM that was made on Debian 12 fails over to there from Debian 13."""

import base64
import gzip
import json
from pathlib import Path

import pytest

from corolistener.effects.vm.domain_xml import canonical_definition
from lab import everyday, guest, host, manual
from lab.cluster import Cluster, Host, wait_for
from lab.host import TRIXIE
from lab.install.test_everyday import shell_on
from lab.install.test_install import count_members
from lab.install.test_install_vms import running_vms
from lab.install.test_manual import shut_down
from lab.install.test_manual_vms import NEW, found
from lab.machine import SHARED
from lab.typist import Typist

pytestmark = pytest.mark.long

KINDS = {
    "q35": "--machine q35 --vcpus sockets=1,cores=1,threads=1 --graphics vnc --sound default",
    "watchdog": "--machine q35 --watchdog i6300esb,action=poweroff",
    "named": "--memory 128 --boot loader=/usr/share/OVMF/OVMF_CODE_4M.fd,loader.readonly=yes,loader.type=pflash",
    "selected": "--memory 128 --machine q35 --boot uefi --tpm emulator",
}


def stored_definition(machine: Host, name: str) -> str:
    return str(json.loads(machine.run(["corolistener", "vm", "show", name, "--json"]).stdout)["definition"])


@pytest.fixture(autouse=True)
def both_releases() -> None:
    if host.RELEASE or not TRIXIE.with_name("everyday").exists():
        pytest.skip("needs hosts of both releases: scripts/setup hosts, also with LAB_RELEASE=trixie")


def upgrade_as_the_guide_says(typist: Typist, machine: Host) -> None:
    """The lab reaches no mirror of Debian. So instead of apt, the host gets the files of Debian 13 beneath its own."""
    drain, leave, _, _, install, _, wait, end, dry_run = manual.steps("operations", "Upgrade Debian from 12 to 13")
    typist.type(drain)
    typist.type(leave)
    shut_down(machine)
    machine.change_release(TRIXIE)
    machine.power_on()
    typist.type(install, given="y\n")
    shut_down(machine)
    machine.power_on()
    assert "trixie" in machine.path("/usr/lib/os-release").read_text()
    typist.type(wait)
    typist.type(end)
    typist.repeat(dry_run)


def try_a_vm_that_13_refuses(typist: Typist) -> None:
    """Debian 13 has QXL in a package that the lab's hosts lack. The dry run must say what the drain does."""
    typist.type(
        f"{NEW} --name qxl --memory 32 --cpu Westmere --disk none --boot hd --osinfo generic --network none --video qxl"
    )
    shown = ["qxl n1 a trial start failed there: ...", "corolistener: the drain would still try to migrate qxl, ..."]
    typist.repeat(manual.Step("n1", "corolistener drain n1 --dry-run", shown), code=1)
    typist.type("corolistener vm stop qxl --force && virsh undefine qxl")


def start_vms(machine: Host, *names: str) -> None:
    image = base64.b64encode(gzip.compress(guest.image())).decode()
    for name in names:
        start = everyday.START.format(vm=name, directory=SHARED, image=image)
        create = f"$new --name $vm --import --disk $at.qcow2,cache=none,bus=virtio {KINDS[name]}"
        shell_on(machine)(f"{start}image $at.qcow2; {create}")
    wait_for(lambda: running_vms(machine) >= set(names), "the VMs are managed", every=1)


def test_vms_move_to_an_upgraded_host_and_fail_over_to_debian_12(rack: Cluster, package: Path) -> None:
    old, new = rack.add_hosts(2, "everyday")
    found(old, new, package)
    first, *others = KINDS
    start_vms(old, first)
    with Typist([old, new]) as typist:
        upgrade_as_the_guide_says(typist, new)
        try_a_vm_that_13_refuses(typist)
    start_vms(old, *others)
    made = {name: stored_definition(old, name) for name in KINDS}

    old.run(["corolistener", "drain", old.name])
    old.run(["corolistener", "maintenance", old.name, "off", "--stay"])
    new.run(["corolistener", "vm", "restart", "selected", "--force"])
    wait_for(lambda: stored_definition(old, "selected") != made["selected"], "the firmware's files are stored", every=1)
    assert [stored_definition(old, name) for name in ("q35", "watchdog")] == [made["q35"], made["watchdog"]]
    assert "4 of 4 VMs would go" in shell_on(new)(f"corolistener drain {new.name} --dry-run")
    assert "itco" in shell_on(new)("virsh dumpxml q35")
    for name in KINDS:
        asked = shell_on(new)(f"virsh dumpxml --inactive --security-info {name}")
        assert canonical_definition(new.path(f"/etc/libvirt/qemu/{name}.xml").read_text()) == canonical_definition(asked)
    wait_for(lambda: "4 of 4 VMs" in shell_on(old)(f"corolistener plan --lose {new.name} || true"), "all would fit", every=1)

    new.power_off()
    wait_for(lambda: count_members(old) == 1, "the host is lost", every=1)
    old.run(["corolistener", "fence", "--confirm", new.name])
    wait_for(lambda: set(shell_on(old)("virsh list --name --state-running").split()) == set(KINDS), "all boot", every=2)
