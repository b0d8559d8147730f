"""Judges each running VM by what it has open, not by what the names in its definition lead to now (docs/guide/storage.md).

Also puts back what VMs depend on: the ports of their bridges, the mounts of their storages, and the owners of their images.

Not noticed: a guest's I/O error while the daemon or libvirtd is down, and a Ceph or iSCSI server that keeps QEMU's connections
open without serving them. The open disks of Xen's guests are not examined. QEMU's own iSCSI and NBD clients were not tried.
"""
