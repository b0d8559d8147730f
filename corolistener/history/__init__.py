"""Derives states and incidents from what the daemon has decided and logged."""
