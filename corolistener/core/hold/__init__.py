"""What this node permits its keeper, and whether its VMs may run on without a lease (safety rule 49)."""
