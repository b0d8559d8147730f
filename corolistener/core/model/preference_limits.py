"""The limits of a VM's preferences. They are apart from `preferences`, so that commands can name them without the model."""

SCORE_MOST = 1000
"""The highest score of a node."""
NODES_MOST = 64
"""The number of nodes that one VM may prefer."""
BOOT_WAIT_MOST_S = 600
"""The longest time for which later VMs wait for a guest."""
FAILURES_MOST = 3
"""After this number of failed automatic moves in a row, a VM stays where it is until an operator acts."""
