"""Whole nodes with kernels of their own, on real NFS, iSCSI and Ceph."""
