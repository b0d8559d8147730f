"""The count of the votes that follows each ring. lab/membership has the real corosync."""

import asyncio
from types import SimpleNamespace

from corolistener.core.protocol.events import QuorumChanged, VotesCounted
from corolistener.corosync import quorum
from corolistener.daemon.ring.membership import Membership

VOTED = VotesCounted(2, ((1, 1), (2, 1)), 3, device=1, offered=1)


def ring(seq):
    return [quorum.QuorumChanged(quorate=True, ring=SimpleNamespace(seq=seq, node=1), nodes=(1,))]


def test_the_vote_of_a_device_is_told_once_for_each_ring_and_never_late():
    told = []
    membership = Membership(told.extend, lambda timers: None, None)
    handles = SimpleNamespace(read_votes=lambda nodes: VOTED)

    async def scene():
        for seq in (4, 8):
            membership._on_quorum_events(ring(seq))
            await membership._read_and_report_votes(handles)
            await membership._read_and_report_votes(handles)
        asyncio.get_running_loop().call_soon(membership._on_quorum_events, ring(12))
        await membership._read_and_report_votes(handles)

    asyncio.run(scene())
    assert list(map(type, told)) == [QuorumChanged, VotesCounted, QuorumChanged, VotesCounted, QuorumChanged]
