"""The rules about VMs and the ledger."""
