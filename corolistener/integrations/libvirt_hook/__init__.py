"""What libvirt's hook (vmmgr_hooks/libvirt/qemu) does about the owners of disks. It needs only the standard library."""
