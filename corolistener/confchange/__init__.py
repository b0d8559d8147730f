"""Applies one change to a corosync.conf text. This package connects core and coroconf; the caller provides file access."""
