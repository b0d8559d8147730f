"""The commands that replace cman_tool (docs/coming-from/cman.md)."""
