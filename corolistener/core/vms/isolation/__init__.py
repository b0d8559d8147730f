"""A short watchdog on NFS: a node isolates its VMs instead of being reset, and a survivor ends the locks of a dead node."""
