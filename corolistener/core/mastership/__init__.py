"""Elects the master, manages its duties (address, locks, service), and tracks former masters that may still hold them."""
