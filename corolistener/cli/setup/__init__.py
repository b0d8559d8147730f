"""The commands that make a cluster and change its nodes, its corosync.conf and its key."""
