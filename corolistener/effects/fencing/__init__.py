"""Fence agents and the watchdog."""
