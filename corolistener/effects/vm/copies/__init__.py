"""Copies of a VM's belongings: making, storing and fetching them, and putting them in place."""
