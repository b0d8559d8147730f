"""Election of the master: a pure function of values that every member knows.

The highest priority wins, then the lower node id. A member is eligible if its daemon
is in the group, its corosync.conf is the agreed one (or newer), it is not quarantined (`disallowed`), and it can take the
duties of a master. With a database, a node without a replica is eligible only if no node with a replica is available. A node is
available if it is a member, or if its daemon is restarting.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum

from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.model.priorities import sort_by_priority
from corolistener.ids import NodeId


class Ineligible(Enum):
    """Why a member cannot be master."""

    UNLISTED = "not-in-nodelist"
    CONFIG = "config-differs"
    DISALLOWED = "disallowed"
    REPLICATION = "replication-off"
    UNABLE = "cannot-serve"
    """The member cannot take the duties of a master (core/mastership/ability)."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A member in the election. `entry` is None if the agreed nodelist does not contain the member.

    `gave_up`: True if the member is unable only because a duty kept failing. `incumbent`: True for the current master.
    `serverless`: True if the cluster has a database, and the member's settings name no server for it.
    """

    id: NodeId
    entry: NodeEntry | None
    file: ConfigId
    disallowed: bool = False
    unable: bool = False
    gave_up: bool = False
    incumbent: bool = False
    serverless: bool = False

    @property
    def replica(self) -> bool:
        """True if the member has a replica of the database, should the cluster have a database."""
        return self.entry is not None and self.entry.replicated and not self.serverless


def reasons_against(candidate: Candidate, agreed: ConfigId, replicated: bool) -> tuple[Ineligible, ...]:
    """Return all reasons why this member cannot be master. `replicated`: the result of `has_eligible_replica`."""
    found = []
    if candidate.entry is None:
        found.append(Ineligible.UNLISTED)
    if candidate.file.version < agreed.version or (
        candidate.file.version == agreed.version and candidate.file.sha256 != agreed.sha256
    ):
        found.append(Ineligible.CONFIG)
    if candidate.disallowed:
        found.append(Ineligible.DISALLOWED)
    if replicated and candidate.entry is not None and not candidate.replica:
        found.append(Ineligible.REPLICATION)
    if candidate.unable:
        found.append(Ineligible.UNABLE)
    return tuple(found)


def has_eligible_replica(
    candidates: Iterable[Candidate], agreed: ConfigId, database: bool, returning: Iterable[NodeEntry | None] = ()
) -> bool:
    """Return whether a node with a database replica could be master. If so, nodes without a replica are not eligible.

    A node with a replica counts even if it currently cannot take the master's duties, or if its daemon is restarting
    (`returning`). Otherwise a node without the data would become master.
    """
    replicas = [each for each in candidates if database and each.replica]
    awaited = database and any(entry is not None and entry.replicated for entry in returning)
    return awaited or any(set(reasons_against(each, agreed, False)) <= {Ineligible.UNABLE} for each in replicas)


def elect_master(
    candidates: Iterable[Candidate], agreed: ConfigId, database: bool = False, returning: Iterable[NodeEntry | None] = ()
) -> NodeId | None:
    """Return the master among `candidates`, or None if no candidate is eligible.

    `returning` lists the nodes whose daemons are restarting. There are two fallbacks:
    - If no member is able to take the master's duties, an unable member becomes master anyway (`_least_unable_candidates`).
    - If no otherwise eligible member has the agreed corosync.conf, the members with the newest file are eligible. Without this
      rule, a manual edit could leave the cluster with no master to repair the file.
    """
    candidates = tuple(candidates)
    replicated = has_eligible_replica(candidates, agreed, database, returning)
    against = {each: reasons_against(each, agreed, replicated) for each in candidates}
    eligible = [each for each in candidates if not against[each]]
    eligible = eligible or _least_unable_candidates([each for each in candidates if against[each] == (Ineligible.UNABLE,)])
    if not eligible:
        eligible = _candidates_with_newest_file(candidates, against, agreed)
    return next((entry.id for entry in sort_by_priority(each.entry for each in eligible if each.entry is not None)), None)


def _least_unable_candidates(unable: list[Candidate]) -> list[Candidate]:
    """Return the fallback candidates for the case that all members are unable.

    A member whose duty kept failing may succeed at the next attempt, but a member without a network or a hook cannot. Among
    equals the master stays, because a move would gain nothing.
    """
    best = [each for each in unable if each.gave_up] or unable
    return [each for each in best if each.incumbent] or best


def _candidates_with_newest_file(
    candidates: tuple[Candidate, ...], against: dict[Candidate, tuple[Ineligible, ...]], agreed: ConfigId
) -> list[Candidate]:
    """Return the fallback candidates for the case that no eligible member has the agreed corosync.conf. The members with the
    newest file are chosen.

    Members that are unable to take the master's duties are considered only if there is no other fallback candidate.
    """
    spare = [each for each in candidates if against[each] == (Ineligible.CONFIG,)]
    spare = spare or [each for each in candidates if against[each] == (Ineligible.CONFIG, Ineligible.UNABLE)]
    newest = max((each.file for each in spare), default=agreed)
    return [each for each in spare if each.file == newest]
