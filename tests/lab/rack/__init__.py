"""Whole nodes with kernels of their own, on real NFS, iSCSI and Ceph.

Programs start about ten times slower there, so the usual timeout of the watchdog is 30 s, and a rack needs about one core for
itself. The kernel is that of Debian 14, because older ones are half as fast; RACK_KERNEL=trixie, for setup and tests, chooses
another. Only small guests can migrate: each page that QEMU reads takes one of the machine's `vm.max_map_count` mappings.
"""
