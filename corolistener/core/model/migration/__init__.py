"""Moves of VMs: what moves with a VM, and the progress, the cancellation and the failures of live migrations."""
