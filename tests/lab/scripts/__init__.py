"""scripts/demo and scripts/bench on real nodes."""
