"""Proves that lost nodes run nothing (by evidence, timeouts or fence agents), and evicts members that cannot clean up."""
