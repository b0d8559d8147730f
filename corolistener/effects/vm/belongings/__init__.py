"""What libvirt keeps for a VM on one host: reading it, storing and fetching copies of it, and putting it in place."""
