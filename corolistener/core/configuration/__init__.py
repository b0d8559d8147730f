"""Keeps corosync.conf identical on all members: change requests, the cluster-wide transaction, and the local file."""
