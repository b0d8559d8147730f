"""The protocol between local programs and the daemon.

The module `frames` defines the protocol. The other modules parse requests, and pack the answer to `layout`.
"""
