"""Freezes VMs, blocks this machine's traffic to NFS servers, and ends the locks of dead nodes (watchdog.md#isolation).

A freeze and an answered flush cannot replace the block. On a block device, a flush does not wait for the direct writes of
another process. Under a `blkio` limit, a frozen QEMU's writes can land seconds after the flush, while the device shows none in
flight.

IPv6 and iSCSI are left out, because no test covers their block. A heartbeat LUN would also share the blocked session.
"""
