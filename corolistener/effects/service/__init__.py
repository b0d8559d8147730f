"""The master's service: its hooks, its processes and its lock files."""
