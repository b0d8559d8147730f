"""Node priorities: the ranking of nodes, and the priority swap after a takeover."""

from collections.abc import Iterable

from corolistener.core.model.config import NodeEntry
from corolistener.ids import NodeId


def sort_by_priority(entries: Iterable[NodeEntry]) -> tuple[NodeEntry, ...]:
    """Return the entries by priority, highest first; entries with equal priority are sorted by id."""
    return tuple(sorted(entries, key=lambda entry: (-entry.priority, entry.id)))


def priorities_after_swap(entries: Iterable[NodeEntry], master: NodeId) -> tuple[tuple[NodeId, int], ...]:
    """Return the priorities that change when `master` swaps priorities with the highest-ranked node; () if nothing changes.

    The swap only exchanges numbers that the administrator chose; it creates no new number. Nothing changes if `master` already
    has the highest priority.
    """
    ranked = sort_by_priority(entries)
    own = next((entry for entry in ranked if entry.id == master), None)
    if own is None or own.priority == ranked[0].priority:
        return ()
    return tuple(sorted(((master, ranked[0].priority), (ranked[0].id, own.priority))))
