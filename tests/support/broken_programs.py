"""Makes outside programs fail for a shell script, as a bad update or AppArmor does."""

import os
from collections.abc import Iterable
from pathlib import Path

import pytest

FILTERS = ("awk", "cat", "cut", "env", "expr", "grep", "logger", "pgrep", "sed", "sort", "touch", "tr")
in_each_way = pytest.mark.parametrize("status", [127, 126, 1], ids=["missing", "denied", "failing"])


def break_programs(directory: Path, names: Iterable[str], status: int) -> str:
    """Put programs that only exit with this status into the directory. Return a PATH that finds them first."""
    directory.mkdir(exist_ok=True)
    for name in names:
        (directory / name).write_text(f"#!/bin/sh\nexit {status}\n")
        (directory / name).chmod(0o755)
    return f"{directory}:{os.environ['PATH']}"
