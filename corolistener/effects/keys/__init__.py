"""The key that all nodes share, and the certificates that come from it."""
