"""Parses, checks and edits corosync.conf, and preserves its formatting. This package does not read or write files."""
