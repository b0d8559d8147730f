"""Copies of a VM's belongings: making, storing and fetching them, and putting them in place.

The copies are tar files in `/var/lib/corolistener/belongings/UUID`. State on `[vms] shared_storage` is used there, and is not
copied. During a migration of the cluster's, libvirt lists no snapshots or checkpoints; they return however the migration ends.
"""
