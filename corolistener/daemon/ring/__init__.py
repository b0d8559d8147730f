"""Connects the daemon to corosync: membership, messages and the consent to a shutdown."""
