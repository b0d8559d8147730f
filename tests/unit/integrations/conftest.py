"""These tests run commands, so they share the fixtures of tests/unit/cli."""

from unit.cli.conftest import daemon, patient, root, typed

__all__ = ["daemon", "patient", "root", "typed"]
