"""The programs that xapi runs from its directory of cluster stacks (docs/coming-from/xapi.md)."""
