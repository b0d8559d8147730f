"""The keeper: a small process beside the daemon that ends the service at its deadline (safety rule 4), and holds the VMs."""
