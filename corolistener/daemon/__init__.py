"""Connects the core to asyncio, the settings, the control sockets, the log and systemd. The core makes all decisions."""
