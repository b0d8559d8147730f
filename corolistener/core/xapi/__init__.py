"""xapi mode: the stages of this host, the liveset, the master lock, and the health of xapi (vmmanager-cman-xen.md#xapi)."""
