"""The data types of the core: settings, nodes, VMs, ledger rows, quorum. None of it depends on time."""
