"""Runs one Core as a node: ports, lanes, pump, journal. This package uses neither asyncio nor a clock."""
