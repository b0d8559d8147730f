"""Tests of corosync.conf as a tree: parsing, printing and editing."""
