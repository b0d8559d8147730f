"""The soak: all tests, in groups, of which the longest untested run first (testing.md#the-soak)."""
