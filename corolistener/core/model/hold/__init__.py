"""The hold, by which running VMs outlive their daemon (safety rule 49). The keeper imports this package: keep it light."""
