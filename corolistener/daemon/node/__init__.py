"""Connects the core of one node to its effects and to the event history."""
