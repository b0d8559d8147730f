"""Trial starts: whether libvirt and QEMU on this node would start a definition (planner.md#trial-starts)."""
