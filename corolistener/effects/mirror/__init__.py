"""Mirrored disks on this host: their volumes in LVM, their devices in DRBD, and their permits (safety rule 52)."""
