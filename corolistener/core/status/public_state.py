"""The part of the core's state that is exposed to client programs."""

from typing import NamedTuple

from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant


class Outlook(NamedTuple):
    """The cluster as this node sees it. The default is a node without corosync."""

    connected: bool = False
    settled: bool = False
    """True once this node knows whether it is quarantined (`disallowed`) in the ring `ring`."""
    ring: int = 0
    quorate: bool = False
    members: tuple[int, ...] = ()
    """The members, except quarantined (`disallowed`) nodes. A node stays a member while its daemon restarts."""
    disallowed: tuple[int, ...] = ()
    master: int | None = None
    version: int = 0
    present: tuple[int, ...] = ()
    """The nodes whose daemon runs."""


def outlook_for_clients(s: StatusScope, now: Instant, before: Outlook) -> Outlook:
    """Return the state for client programs. While a view forms, return the previous state, but report any loss of quorum."""
    group = s.group
    quorate = s.quorum.quorate
    if not group.joined:
        return Outlook(version=before.version)
    if not (group.settled and s.matched and s.me in group.peers):
        master = before.master if quorate else None
        return before._replace(connected=True, settled=False, quorate=before.quorate and quorate, master=master)
    disallowed = tuple(sorted(node for node, peer in group.peers.items() if peer.disallowed))
    members = tuple(sorted({*group.peers, *group.pending}.difference(disallowed)))
    # A daemon that stalled for longer than its lease may have been quarantined without a ring change. The daemon learns that
    # only after its next Hello. Until then, `settled` is False.
    stale = quorate and (s.standing.lease_expired or (s.lease.ends is not None and not s.lease.is_valid(now)))
    master = s.elected.master if quorate else None
    return Outlook(
        True, not stale, group.ring.seq, quorate, members, disallowed, master, s.in_force.file.version, group.present
    )
