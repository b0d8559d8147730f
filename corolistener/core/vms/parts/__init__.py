"""The parts of an `Instance`. Only the module that defines a part writes its fields (tests/project/test_owners.py)."""
