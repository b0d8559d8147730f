"""Decides which nodes are members of the cluster. Covers daemon processes, Hello messages, the view and the lease."""
