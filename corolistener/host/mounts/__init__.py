"""Reads the files that describe mounts. Workers and libvirt's hook use this, with only the standard library."""
