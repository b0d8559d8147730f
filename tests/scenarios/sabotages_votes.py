"""Sabotages of the rules about votes, and about the cluster in which a daemon may act."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from corolistener.core.configuration import change_requests
from corolistener.core.mastership import mastership
from corolistener.core.membership import cluster_identity, connectivity, recount, view_changes
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model import quorum
from corolistener.core.model.config import NodeEntry
from corolistener.core.model.quorum import Quorum, Whole
from corolistener.core.protocol.events import CorosyncConfigVersion
from corolistener.ids import NodeId


def _lists_alone(
    lists: Iterable[tuple[NodeEntry, ...]], known: Collection[frozenset[NodeId]], votes: Mapping[NodeId, int], device: int
) -> tuple[Whole, ...]:
    """Return only the sums of votes from node lists, so that no majority of the ledger's nodes is needed."""
    lists = tuple(lists)
    every = quorum.wholes(lists, known, votes, device)
    return tuple(each for each in every if any(each.nodes >= {entry.id for entry in listed} for listed in lists))


def _any_version(s: MembershipScope, runs: CorosyncConfigVersion, address: str) -> bool:
    return address in runs.addresses or runs.version not in (0, s.local_file.file.version)


VOTES: dict[str, list[tuple[Any, str, Any]]] = {
    "what votequorum counts is all there is": [(Quorum, "most", lambda self, nodes, device: True)],
    "nodes that were added are a majority alone": [(view_changes, "wholes", _lists_alone)],
    "a change may cost the quorum": [(change_requests, "_costs_quorum", lambda s, cluster: "")],
    "one file changes several votes": [(change_requests, "_votes_changed", lambda s, cluster: 0)],
    "a replica whose daemon is restarted is none": [(mastership, "returning", lambda s: ())],
    "votequorum is never told what it expects": [(recount, "reconcile", lambda s, now: None)],
    "a node stays although no ring lasts with it": [(connectivity, "reconcile", lambda s, now: None)],
    "any corosync is the cluster's own": [(cluster_identity, "foreign", lambda s: "")],
    "any other version explains another address": [(cluster_identity, "_may_have", _any_version)],
}
