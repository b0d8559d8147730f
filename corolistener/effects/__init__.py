"""Adapters to external systems. Each adapter implements an engine interface, carries out actions and reports the outcomes."""
