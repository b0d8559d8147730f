"""What libvirt's hook (vmmgr_hooks/libvirt/qemu) does about the disks of a VM. It needs only the standard library."""
