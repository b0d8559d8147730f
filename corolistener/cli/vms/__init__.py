"""The commands about VMs: their state and moves, maintenance, fencing and panic."""
