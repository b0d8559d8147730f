"""What a simulated node has on its own machine: disks, a hypervisor, a watchdog and fence agents."""
