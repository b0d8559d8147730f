"""Judges each running VM by what it has open, not by what the names in its definition lead to now (docs/storage.md)."""
