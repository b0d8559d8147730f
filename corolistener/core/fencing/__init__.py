"""Proves that lost nodes have stopped their VMs and the service. Evicts members that cannot destroy outdated instances."""
