"""The protocol between local programs and the daemon: `frames` describes it; the others read requests and make answers."""
