"""Freezes VMs, blocks this machine's traffic to NFS servers, and ends the locks of dead nodes (design.md#isolation)."""
