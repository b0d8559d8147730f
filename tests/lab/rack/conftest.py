"""The README's cluster on NFS boots once for all tests that take `recipe`."""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.rack.rack import cannot
from lab.rack.recipe import SmallRecipe

FIRST = "test_recipe.py"
"""Its first test reads the whole logs of the installation."""
LAST = ("test_ansible.py", "test_ups.py", "test_new_nas.py")
"""These replace a host, add NUT, and replace the NAS."""


@pytest.fixture(scope="session", autouse=True)
def rack_can():
    if reason := cannot():
        pytest.skip(f"no rack here: {reason}")


class SharedRack:
    """A rack that boots at its first use, and again after `end()`."""

    def __init__(self, package: Path) -> None:
        self._package = package
        self._rack: SmallRecipe | None = None
        self._stack = contextlib.ExitStack()

    def get(self) -> SmallRecipe:
        """Return the rack, with its cluster and its VM."""
        if self._rack is None:
            with contextlib.ExitStack() as stack:
                rack = stack.enter_context(SmallRecipe(self._package))
                rack.found()
                self._stack = stack.pop_all()
            self._rack = rack
        return self._rack

    def end(self) -> None:
        """End the rack, if there is one."""
        self._rack = None
        self._stack.close()


@pytest.fixture(scope="package")
def shared_rack(package: Path) -> Iterator[SharedRack]:
    shared = SharedRack(package)
    yield shared
    shared.end()


@pytest.fixture
def recipe(shared_rack: SharedRack, request: pytest.FixtureRequest) -> Iterator[SmallRecipe]:
    """Provide the README's pair with the package, and the VM `web` on either host. A test must remove what it adds.

    A test that fails may have left anything behind, so the next one gets a new rack.
    """
    rack = shared_rack.get()
    rack.repair()
    rack.await_short_watchdogs()
    rack.finish_return()
    rack.witness.forget()
    failures = request.session.testsfailed
    yield rack
    try:
        rack.witness.assert_no_step_back()
    finally:
        if request.session.testsfailed > failures:
            print(rack.tails(), file=sys.stderr)
            shared_rack.end()


def _place(item: pytest.Item) -> int:
    if "recipe" not in item.fixturenames:
        return 0
    if item.path.name == FIRST:
        return 1
    if item.path.name in LAST:
        return 3 + LAST.index(item.path.name)
    return 2


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the tests of the shared rack after the others of this folder, so that it never runs beside another rack."""
    places = [place for place, item in enumerate(items) if item.path.is_relative_to(Path(__file__).parent)]
    for place, item in zip(places, sorted((items[place] for place in places), key=_place), strict=True):
        items[place] = item
