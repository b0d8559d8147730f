"""`corolistener drill`: takes an empty node down by each of its means, and measures the failover."""
