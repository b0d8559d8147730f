"""Keeps corosync.conf equal on all members: change requests, the transaction over all members, and this node's own file."""
