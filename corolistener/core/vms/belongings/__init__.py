"""The belongings of VMs on this node: copying them, putting them in place, and clearing what a VM has left here."""
