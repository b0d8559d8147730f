"""The commands that replace cman_tool (docs/cman.md)."""
