"""Freezes VMs, blocks this machine's traffic to NFS servers, and ends the locks of dead nodes (isolation.md#choices)."""
