"""What `check` finds about pools and disks, against libvirt's test hypervisor."""

import pytest

from corolistener.effects.vm.audit import Risk, audit_vms

DISK = "<disk type='volume' device='disk'><source pool='{}' volume='{}'/></disk>"


def test_missing_pools_and_volumes() -> None:
    disks = DISK.format("default-pool", "none.img") + DISK.format("nowhere", "a.img")
    disks += "<disk type='block' device='disk'><source dev='/dev/vg0/inactive'/></disk>"
    text = f"<domain type='kvm'><devices>{disks}</devices></domain>"
    (found,) = audit_vms("test:///default", {"a": text.encode()}, ["/dev/vg0"]).values()
    assert found == (False, ("volume none.img in pool default-pool", "active pool nowhere"), set())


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
