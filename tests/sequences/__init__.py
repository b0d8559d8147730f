"""Plays every short sequence of ordinary events in the simulator, and judges by the machines alone (testing.md#sequences)."""
