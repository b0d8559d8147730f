"""This machine's NFS mounts, and a small client of NFSv4.1 that works beside the kernel's.

A second mount would share the connection that an isolation blocks, and libnfs has no sessions of NFSv4.1. The client serves the
heartbeat file, and the report of a restart.
"""
