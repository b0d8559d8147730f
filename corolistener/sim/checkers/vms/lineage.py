"""Which version of the ledger descends from which."""

from collections.abc import Iterator
from dataclasses import replace

from corolistener.core.model.rows import Version


class Lineage:
    """`parents` has the version from which each term started."""

    def __init__(self) -> None:
        self.parents: dict[Version, Version] = {}

    def version_and_ancestors(self, version: Version) -> Iterator[Version]:
        """Yield a ledger version and its ancestors. The parent of a version is the version from which its term started."""
        yield version
        while (version := replace(version, index=0)) in self.parents:
            version = self.parents[version]
            yield version

    def descends_from(self, later: Version, earlier: Version) -> bool:
        """Return whether the ledger version `later` equals `earlier` or descends from it."""
        term = replace(earlier, index=0)
        return any(each.index >= earlier.index for each in self.version_and_ancestors(later) if replace(each, index=0) == term)
