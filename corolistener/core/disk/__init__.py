"""The heartbeat disk: the beats of this node, which nodes move, and which members have lost their path to the disk."""
