"""Compares what a release wrote with what today's code makes of it."""

from pathlib import Path

import pytest
from released.trees import HERE, RELEASES


def lost(old, new, where=""):
    """Yield the places of `old` that `new` lacks or has changed. Objects may get more keys, and arrays more items."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, each in old.items():
            yield from lost(each, new[key], f"{where}.{key}") if key in new else [f"{where}.{key}"]
    elif isinstance(old, list) and isinstance(new, list) and len(old) <= len(new):
        for at, each in enumerate(old):
            yield from lost(each, new[at], f"{where}[{at}]")
    elif (type(old), old) != (type(new), new):
        yield where


def releases_with(name: str):
    """Parametrize `recorded` with this file or directory of each release that has it."""
    found: list[Path] = [path for release in RELEASES if (path := HERE / release / name).exists()]
    assert found, name
    return pytest.mark.parametrize("recorded", found, ids=[path.relative_to(HERE).parts[0] for path in found])
