"""Reaches other nodes outside the ring: `config pull`, and the state of corosync's links."""
