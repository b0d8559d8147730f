"""corolistener.toml: its schema, its reader, and the last valid copy."""
