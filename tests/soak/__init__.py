"""The soak: all tests that the gate leaves out, with a record of each (testing.md#the-soak)."""
