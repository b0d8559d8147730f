"""Python bindings for corosync's C libraries. They make no decisions, never retry, and import no other project package."""
