"""Installs, tests and reloads corosync.conf."""
