"""One change applied to one corosync.conf text. This room joins core and coroconf; the caller provides the disk."""
