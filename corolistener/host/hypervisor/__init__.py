"""Reads the hypervisor's own files, for programs that must not call libvirt."""
