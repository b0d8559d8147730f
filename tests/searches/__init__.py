"""Generators of runs for the simulator, and their judges. The scripts search with them; tests/scenarios plays a fixed share."""
