"""Decides which nodes can take a VM, and selects one of them. Used by relocation, migration and `plan --lose`."""
