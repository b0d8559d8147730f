"""The heartbeat disk: its layout, the beats of the daemon, and the work of `corolistener disk`."""
