"""This machine's NFS mounts, and a small client of NFSv4.1 that works beside the kernel's (isolation.md#choices)."""
