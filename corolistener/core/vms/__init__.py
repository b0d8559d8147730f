"""The VM instances on this node (observed state, desired state and next operation), and the node's watchdog."""
