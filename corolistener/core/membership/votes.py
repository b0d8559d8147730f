"""Gathers the facts about the quorum, for core/membership/verdict.

While nodes are out of sync, the ledger says which nodes are a quorum. votequorum's own answer then does not count.
"""

from corolistener.core.membership import admission, cluster_identity, uplink
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.membership.verdict import Boot, Votes
from corolistener.core.model.rows import Version
from corolistener.ids import Instant


def gather_facts(s: MembershipScope, now: Instant) -> Votes:
    """Return the facts. core/fencing/side adds those that only explain a missing quorum."""
    quorum = s.quorum
    return Votes(
        absent=tuple(sorted(entry.id for entry in s.in_force.nodes if entry.id not in s.group.present)),
        enough=may_have_majority(s) and (quorum.said or bool(quorum.without)),
        corosync=not cluster_identity.describe_mismatch(s),
        removed=is_own_node_removed(s),
        missed_recovery=has_missed_recovery(s),
        counted=quorum.quorate or _are_votes_counted(s),
        counted_at=Instant(now + s.config.timing.hello_ms),
        boot=_boot_facts(s, now) if quorum.without and not quorum.quorate and _may_be_overruled(s) else None,
    )


def _is_ring_reported(s: MembershipScope) -> bool:
    return s.quorum.ring == s.group.ring and s.group.joined


def _are_votes_counted(s: MembershipScope) -> bool:
    """With the arbiter, corosync's flag may be left from a former process. So it gives no quorum before the votes are known."""
    if s.arbitrated:
        return _is_ring_reported(s) and s.quorum.needed > 0
    return _is_ring_reported(s) or not s.quorum.without


def may_have_majority(s: MembershipScope) -> bool:
    """Return False if the ring is known to lack a majority of all votes (safety rule 3)."""
    quorum = s.quorum
    nodes = s.group.ring_nodes
    return (
        not _is_ring_reported(s)
        or not (quorum.needed or quorum.without)
        or quorum.is_in_sync_majority(nodes, quorum.device_votes_for(nodes))
    )


def is_own_node_removed(s: MembershipScope) -> bool:
    """Return whether this node knows that the others have removed it. With other such nodes, it could be a majority."""
    return s.replica.removed_from is not None and s.replica.removed_from == s.local_file.file


def has_missed_recovery(s: MembershipScope) -> bool:
    """Return whether this node has heard of a recovery that its ledger lacks. The member that has it may be gone again."""
    return Version() < s.replica.version and s.replica.version.recovery < s.group.recovery


def _may_be_overruled(s: MembershipScope) -> bool:
    """Return whether the members are no majority, and all of them that are in sync have booted."""
    if not admission.has_booted_since_recorded(s) or (
        s.quorum.wholes and all(whole.is_node_majority(s.group.present) for whole in s.quorum.wholes)
    ):
        return False
    known = s.replica.ledger.known
    in_sync = (node for node in s.group.present if node in known and node not in s.quorum.without[0])
    return all(known[node].boot != s.group.peers[node].boot for node in in_sync)


def _boot_facts(s: MembershipScope, now: Instant) -> Boot:
    """Return the facts about members that have all booted. The others may also have removed these members since. No ring would
    show that. Less than half of the votes takes that risk only by an operator's word, and a half only unless the heartbeat disk
    speaks against it."""
    minority = not all(whole.intersects_every_majority(s.group.present) for whole in s.quorum.wholes)
    return Boot(
        beaten=s.arbiter.beaten,
        minority=minority and not s.replica.overruled,
        link_dead=s.uplink.dead,
        heard_at=Instant(max(listening_ends_at(s), now + uplink.remaining_doubt_ms(s, now))),
    )


def listening_ms(s: MembershipScope) -> int:
    """Return how long a ring must last before a node that has booted goes on in it. Its switch port may not forward yet."""
    timing = s.config.timing
    return max(timing.start_grace_ms, timing.lease_ms + timing.grace_ms)


def listening_ends_at(s: MembershipScope) -> Instant:
    return Instant(s.group.ring_since + listening_ms(s))
