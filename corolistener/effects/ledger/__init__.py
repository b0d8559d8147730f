"""This node's replica of the ledger, and the definitions of VMs, on disk."""
