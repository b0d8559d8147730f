"""The checkers that try something on a copy: a loss of nodes, and a pass that the core has skipped."""
