"""Placement changes made by the master: adoption of VMs, relocation after a node is lost, and migration."""
