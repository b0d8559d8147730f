"""corolistener: companion daemon for corosync. ARCHITECTURE.md describes its packages. This file imports nothing."""

__version__ = "0.8.1.dev0"
