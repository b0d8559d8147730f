"""The directories that the daemon writes to: their permissions, their format and their lock."""
