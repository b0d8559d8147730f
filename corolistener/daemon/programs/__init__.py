"""The services for local programs: events, ports, barriers, the quorum device and notify.d (docs/reference/client.md)."""
