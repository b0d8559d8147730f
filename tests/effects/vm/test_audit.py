"""What `check` finds about pools and disks, against libvirt's test hypervisor."""

import contextlib
import subprocess
import tempfile

import libvirt
import pytest

from corolistener.effects.vm.audit import Risk, audit_vms, is_fragile_qcow2

DISK = "<disk type='volume' device='disk'><source pool='{}' volume='{}'/></disk>"


def test_missing_pools_and_volumes() -> None:
    disks = DISK.format("default-pool", "none.img") + DISK.format("nowhere", "a.img")
    disks += "<disk type='block' device='disk'><source dev='/dev/vg0/inactive'/></disk>"
    text = f"<domain type='kvm'><devices>{disks}</devices></domain>"
    (found,) = audit_vms("test:///default", {"a": text.encode()}, ["/dev/vg0"]).values()
    assert found == (False, ("volume none.img in pool default-pool", "active pool nowhere"), set(), False)


@pytest.mark.parametrize(
    ("disk", "risks"),
    [
        ("<driver io='io_uring' cache='unsafe'/><source dev='/dev/a'/>", {Risk.IO_URING, Risk.NO_FLUSH}),
        ("<driver io='io_uring' cache='unsafe'/><source dev='/dev/a'/><readonly/>", set()),
        ("<driver io='io_uring'/><source pool='default-pool' volume='a'/>", set()),
        ("<source protocol='iscsi'/>", {Risk.OWN_CLIENT}),
        ("<source protocol='rbd'/>", set()),
    ],
)
def test_disks_that_a_failover_can_damage(disk: str, risks: set[Risk]) -> None:
    text = f"<domain><devices><disk>{disk}</disk></devices></domain>"
    assert audit_vms("test:///default", {"a": text.encode()}, [])["a"].risks == risks


@pytest.mark.parametrize(("lazy", "bitmap"), [("off", False), ("on", False), ("off", True)])
def test_images_that_cannot_migrate_without_a_lock(lazy: str, bitmap: bool) -> None:
    """A path below /dev counts as a block device."""
    for directory, locks in (("/dev/shm", False), ("/tmp", True)):
        with tempfile.NamedTemporaryFile(dir=directory) as image:
            create = ["qemu-img", "create", "-q", "-f", "qcow2", "-o", f"lazy_refcounts={lazy}", image.name, "1M"]
            subprocess.run(create, check=True)
            if bitmap:
                subprocess.run(["qemu-img", "bitmap", "--add", image.name, "daily"], check=True)
            assert is_fragile_qcow2(image.name) is ((lazy == "on" or bitmap) and not locks)


def test_a_mirror_is_not_opened(monkeypatch) -> None:
    opened = []
    monkeypatch.setattr("corolistener.effects.vm.audit.is_fragile_qcow2", opened.append)
    disk = "<disk type='block'><driver name='qemu' type='qcow2'/><source dev='/dev/mirror/web'/><target dev='vda'/></disk>"
    text = f"<domain type='test'><name>a</name><memory>1024</memory><os><type>hvm</type></os><devices>{disk}</devices></domain>"
    with contextlib.closing(libvirt.open("test:///default")) as connection, contextlib.ExitStack() as stack:
        domain = connection.defineXML(text)
        stack.callback(domain.undefine)
        domain.create()
        stack.callback(domain.destroy)
        texts = {"a": domain.XMLDesc().encode()}
        assert not audit_vms("test:///default", texts, [])["a"].fragile
        stack.callback(domain.checkpointCreateXML("<domaincheckpoint/>").delete)
        assert audit_vms("test:///default", texts, [])["a"].fragile
    assert opened == []
