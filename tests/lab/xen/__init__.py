"""Real Xen hosts under QEMU, and what is tested on them."""
