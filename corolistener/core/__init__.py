"""The decision logic of one node: pure values and functions, with no clock, logging, I/O, randomness or blocking."""
