"""The command `xapi`: corolistener as the cluster stack of xapi (docs/coming-from/vmmanager-cman-xen.md#xapi)."""
