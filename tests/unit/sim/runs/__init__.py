"""Runs that only tests and scripts play: aimed runs, twins and large ledgers; the shrinking of a failed run; their tests."""
