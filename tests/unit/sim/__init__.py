"""Tests of the simulator: it is deterministic, finds failures, and agrees with the real components."""
