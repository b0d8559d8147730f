"""`corolistener check` and its checks, by topic."""
