"""What one trial start finds with real libvirt and QEMU, and that it touches nothing."""

import os
import re
import shutil
from pathlib import Path

import pytest
from lab.hypervisor import domain_xml

from corolistener.effects.vm.trial.rounds import why_start_would_fail
from corolistener.host.threads import start_thread

EMULATOR = "<emulator>/usr/bin/qemu-system-x86_64</emulator>"
RBD = "<disk type='network'><source protocol='rbd' name='a/b'><host name='127.0.0.1'/>{}</source><target dev='vdb'/></disk>"
SECRET = "<secret ephemeral='yes' private='yes'><usage type='ceph'><name>key</name></usage></secret>"
FILES = ["find", "/var/lib/libvirt", "/run/libvirt", "/etc/libvirt", "/var/log/libvirt", "-printf", "%p %i\n"]


def having(devices: str) -> str:
    return re.sub("<emulator>.*</emulator>", "", domain_xml("tried", kvm=False)).replace(
        "</devices>", f"{EMULATOR}{devices}</devices>"
    )


def tried(qemu, xml: str, shares=()) -> str:
    return why_start_would_fail(qemu.hand, xml.encode(), shares, {})


@pytest.fixture(scope="module", autouse=True)
def secrets(cluster):
    libvirtd = cluster.nodes[0].hypervisor
    libvirtd.add_drivers("secret")
    libvirtd.stop()
    libvirtd.start()


def test_a_refusal_has_libvirts_words(qemu):
    assert tried(qemu, having("")) == ""
    unknown = re.sub("machine='[^']*'", "machine='pc-i440fx-99.1'", having(""))
    assert "does not support machine type 'pc-i440fx-99.1'" in tried(qemu, unknown)


def test_a_disk_needs_its_secret_and_qemus_module(qemu):
    xml = having(RBD.format("<auth username='me'><secret type='ceph' usage='key'/></auth>"))
    assert "Secret not found" in tried(qemu, xml)
    secret = qemu.hand.secretDefineXML(SECRET)
    assert "does not have a value" in tried(qemu, xml)
    secret.setValue(b"value")
    installed = any(Path("/usr/lib").glob("*/qemu/block-rbd.so"))
    assert tried(qemu, xml) == ("" if installed else "QEMU: Unknown driver 'rbd'")


def test_a_missing_virtiofsd_is_found(qemu):
    xml = having("<filesystem><driver type='virtiofs'/><source dir='/srv'/><target dir='data'/></filesystem>")
    xml = xml.replace("<devices>", "<memoryBacking><source type='memfd'/><access mode='shared'/></memoryBacking><devices>")
    assert tried(qemu, xml) == ""
    qemu.libvirtd.node.run(["mount", "-t", "tmpfs", "none", "/usr/share/qemu/vhost-user"])
    assert "virtiofsd" in tried(qemu, xml)


def test_automatic_numa_placement_needs_only_numad(qemu):
    xml = re.sub("<vcpu.*</vcpu>", "", having("")).replace("<devices>", "<vcpu placement='auto'>1</vcpu><devices>")
    assert tried(qemu, xml) == ("" if shutil.which("numad") else "numad is not installed")


def test_a_directory_in_a_pool_is_not_refused(qemu):
    disk = "<disk type='volume'><driver type='fat'/><source pool='a' volume='b'/><target dev='vdb'/><readonly/></disk>"
    assert tried(qemu, having(disk)) == ""


def test_the_script_of_an_interface_is_not_run(qemu):
    node = qemu.libvirtd.node
    node.path("/var/lib/ifup").write_text("#!/bin/sh\n: >/run/ran\n")
    node.path("/var/lib/ifup").chmod(0o755)
    xml = having("<interface type='ethernet'><script path='/var/lib/ifup'/></interface>")
    assert tried(qemu, xml) == ""
    assert not node.path("/run/ran").exists()
    qemu.hand.domainXMLToNative("qemu-argv", xml)
    assert node.path("/run/ran").exists(), "libvirt runs it for the whole definition"


def test_a_vm_that_runs_here_keeps_its_files_and_sockets(qemu):
    vm = qemu.vm("runs")
    channel = "<channel type='unix'><source mode='bind' path='/run/libvirt/agent'/><target type='virtio' name='a'/></channel>"
    domain = qemu.hand.createXML(
        qemu.text(vm.name).replace("</devices>", f"{channel}<graphics type='vnc' port='5950'/></devices>")
    )
    before = (qemu.libvirtd.node.run(FILES).stdout, domain.XMLDesc(), domain.state())
    assert tried(qemu, domain.XMLDesc()) == ""
    assert (qemu.libvirtd.node.run(FILES).stdout, domain.XMLDesc(), domain.state()) == before


def test_a_share_that_hangs_is_not_touched(qemu):
    """No server reads this FUSE device, so every access to the directory hangs."""
    devices = """<disk type='file'><driver type='qcow2'/><source file='/run/hung/a'/><target dev='vdb'/></disk>
        <disk type='block' device='cdrom'><source dev='/run/hung/b'/><target dev='hdc'/></disk>
        <disk type='volume'><source pool='hung' volume='c'/><target dev='vdc'/></disk>
        <serial type='file'><source path='/run/hung/d'/></serial>
        <tpm><backend type='passthrough'><device path='/run/hung/e'/></backend></tpm>"""
    boot = "<loader readonly='yes' type='pflash'>/run/hung/f</loader><nvram>/run/hung/g</nvram><kernel>/run/hung/h</kernel>"
    xml = having(devices).replace("</os>", f"{boot}</os>")
    mount = "mkdir /run/hung; mount -i -t fuse -o fd=0,rootmode=40000,user_id=0,group_id=0,allow_other hung /run/hung"
    device = os.open("/dev/fuse", os.O_RDWR)
    try:
        assert qemu.libvirtd.node.popen(["sh", "-ec", mount], stdin=device).wait(60) == 0
        assert start_thread(lambda: tried(qemu, xml)).result(60) == ""
        assert start_thread(lambda: tried(qemu, xml.replace("/usr/bin", "/run/hung"), ["/run/hung"])).result(60) == ""
    finally:
        os.close(device)
