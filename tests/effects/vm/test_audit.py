"""What `check` finds about pools and CPUs, against libvirt's test hypervisor."""

from corolistener.effects.vm.audit import audited

DISK = "<disk type='volume' device='disk'><source pool='{}' volume='{}'/></disk>"


def test_missing_pools_and_volumes_and_a_cpu_that_is_not_compared() -> None:
    disks = DISK.format("default-pool", "none.img") + DISK.format("nowhere", "a.img")
    disks += "<disk type='block' device='disk'><source dev='/dev/vg0/inactive'/></disk>"
    text = f"<domain type='kvm'><cpu mode='host-passthrough'/><devices>{disks}</devices></domain>"
    (found,) = audited("test:///default", {"a": text.encode()}, ["/dev/vg0"]).values()
    assert found == (False, ("volume none.img in pool default-pool", "active pool nowhere"), True)
