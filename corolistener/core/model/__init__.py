"""The data types of the core: settings, nodes, VMs, ledger rows, quorum. These types do not depend on time."""
