"""Controls real VMs through libvirt. `drivers` has what differs between QEMU, Xen and libvirt's own test hypervisor.

`hypervisor` is the entry point for the daemon. `inspection` reads VMs, and `operations` changes them. `domain_xml` reads and
writes definitions. `storages` finds the storage that contains a disk. No other package may import libvirt.
"""
