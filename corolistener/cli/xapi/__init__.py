"""The command `xapi`: corolistener as the cluster stack of xapi (docs/xapi.md)."""
