"""A virtual DRBD 8.4 with the options of a mirror. It follows the driver of Linux 6.1, and knows nothing of the cluster."""
