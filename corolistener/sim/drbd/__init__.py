"""A virtual DRBD 8.4 with the options of a mirror. It follows the driver of Linux 6.1, and knows nothing of the cluster.

It has no bitmap, and both sides end a handshake at once. Like the real driver, it notices a dead disk only at its next request.
"""
