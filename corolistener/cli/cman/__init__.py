"""The commands that replace cman_tool (docs/coming-from/vmmanager-cman-xen.md#cman)."""
