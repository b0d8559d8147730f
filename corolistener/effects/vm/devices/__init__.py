"""Judges each running VM by what it has open, not by what the names in its definition lead to now (docs/guide/storage.md).

Also puts back what VMs depend on: the ports of their bridges, and the mounts of their storages.
"""
