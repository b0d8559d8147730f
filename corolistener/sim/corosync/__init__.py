"""A virtual corosync: rings, message order, votes and the quorum device."""
