"""Every command in every state of a VM and of its host (testing.md#commands)."""
