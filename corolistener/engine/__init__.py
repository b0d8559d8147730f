"""Drives one node's decision core: passes events in, executes the actions and keeps a journal. Uses no asyncio and no clock."""
