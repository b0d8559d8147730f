"""A simulated cluster: the daemons with the real engine and core, on virtual machines and a virtual corosync."""
