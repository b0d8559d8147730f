"""The tests of scripts/lib/bench that need no real nodes."""
