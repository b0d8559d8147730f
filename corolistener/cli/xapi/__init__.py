"""The command `xapi`: corolistener as the cluster stack of xapi (docs/coming-from/xapi.md)."""
