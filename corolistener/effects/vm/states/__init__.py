"""What the states and jobs of libvirt mean to the cluster. Nothing here calls libvirt."""
