"""Trial starts: whether libvirt and QEMU on this node would start a definition (design.md#trial-starts)."""
