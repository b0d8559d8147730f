"""Lets a node that alone is in sync go on after a boot, although votequorum waits for all nodes (core/ledger/sync).

two_node implies wait_for_all, which keeps a fenced node that boots from having a quorum. It also holds up a survivor that
reboots. Only the survivor's ledger says that the other node is out of sync, and so cannot have gone on.
"""

from corolistener.core.ledger import replication, sync
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.protocol.actions import CancelWaitForAll
from corolistener.ids import Instant

AGAIN_MS = 1000


def proceed(s: LedgerScope, now: Instant) -> Instant | None:
    """Cancel wait_for_all if only that withholds the quorum from members that can commit. Return when to try again.

    After `recover --without`, core/membership/recount lowers the expected votes, which has the same effect.
    """
    quorum, replica = s.quorum, s.replica
    if quorum.said or not s.matched or not s.group.settled or replica.doubt or not sync.voters(s):
        return None
    if quorum.without or not quorum.holds(s.group.present) or not replication.enough(s, s.group.present):
        return None
    if now >= replica.cancels_at:
        replica.cancels_at = Instant(now + AGAIN_MS)
        s.out.do(CancelWaitForAll(s.out.ticket()))
    return replica.cancels_at
