"""What libvirt keeps for a VM on one host: its kinds, its files, and the archive that holds them."""
