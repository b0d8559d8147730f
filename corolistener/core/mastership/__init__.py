"""Elects the master and manages its duties (address, locks, service). Tracks former masters that may still hold duties."""
