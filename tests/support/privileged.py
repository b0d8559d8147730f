"""A test that is marked `privileged` is skipped if this user may not mount or make namespaces."""

import functools
import subprocess
from pathlib import Path

import pytest

PROBE = Path(__file__).resolve().parents[2] / "scripts/privileged"


@functools.cache
def _why_not():
    return subprocess.run([PROBE], stdout=subprocess.PIPE, text=True, timeout=60, check=False).stdout.strip()


def require():
    """Skip the test as the mark does. A fixture can have no mark."""
    if reason := _why_not():
        pytest.skip(reason)


def pytest_runtest_setup(item):
    if item.get_closest_marker("privileged"):
        require()
