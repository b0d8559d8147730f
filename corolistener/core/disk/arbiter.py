"""Decides which of two equal halves gets the quorum device's vote: Disk Paxos on the heartbeat disk.

Safety rule 29, the vote of the disk: The heartbeat disk's vote goes to one half, and stays there until the other half is in
sync again. A majority of the nodes always gets the vote, without the disk.

A node of a half writes a ballot that is higher than all it has read. If the next reading shows no higher ballot and no *mark*
against its half, it writes its own mark: the nodes that it leaves out. If the reading after that shows the same, it has won.

The vote never expires, because the loser must not go on even after the winner's death. So no clock takes part in the decision,
and the winner needs the disk no longer. The winner erases its mark when the nodes that it names are in sync again.
tests/models/arbiter.pml is the model of this module.

A plain flag per node would exclude a second winner too, but after a crash two flags cannot tell which one had won. A ballot
that has ended still outbids lower ones, because a dead daemon's mark can land after its ballot was withdrawn. A new process
continues ballot and mark, and must win again.

Ballot and mark are a node's *claim*. A node has one only after it was in sync with a majority while its file had the arbiter.
If any claim is missing, unreadable, or older than one that this process has read, no half wins. That covers a new format, a
second disk, and a node with an older file. A node does not bid if it is leaving, or if its ledger is doubted or says that its
half is out of sync.

In corosync.conf, the arbiter replaces two_node by a `quorum.device` with `model: corolistener`, `votes: 1`, `timeout: 10000`
and `sync_timeout: 2000`. The lease contains the latter, whose default is 30 s. The device votes for every majority, so the file
stays correct for any number of nodes.
"""

from collections.abc import Collection
from dataclasses import replace

from corolistener.core.disk import beats
from corolistener.core.disk.scope import DiskScope
from corolistener.core.membership import admission, presence, uplink
from corolistener.core.model.disk import Claim
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.quorum import Whole
from corolistener.core.protocol.actions import CastVote
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

NOBODY = frozenset[NodeId]()
YIELD_MS = 1500
"""How long a half leaves the first ballot to the preferred half. It covers the difference between their ring changes."""
LEAVING_YIELD_MS = 2000
"""The same for a node that prepares to leave, preferred or not: it would take the vote with it. Its lease outlasts this."""
RETRY_MS = 100
"""The first back-off of a node that was outbid, for each node with a lower id."""


def bid_or_erase_mark(s: DiskScope, behind: Collection[NodeId], now: Instant) -> None:
    """Bid while the members are a half, and erase the mark in a majority. `behind`: the nodes that are not in sync."""
    arbiter = s.arbiter
    if not s.local_file.cluster.arbiter:
        arbiter.claim = None
        arbiter.won = NOBODY
        arbiter.absent = NOBODY
        arbiter.refusal = ""
        arbiter.beaten = False
    elif s.group.settled and s.me in s.group.peers:
        side = _responsive_members(s)
        most = all(whole.is_node_majority(side) for whole in s.quorum.wholes)
        half = not most and all(whole.intersects_every_majority(side) for whole in s.quorum.wholes)
        _track_other_half(s, all_voters(s) - side if half else NOBODY, now)
        if most:
            arbiter.master = s.elected.master or arbiter.master
            if s.replica.abstains:
                _mark_against_self(s, now)
            else:
                _erase_synced_from_mark(s, side.difference(behind), now)
        elif arbiter.undecided:
            _contend_for_vote(s, side, now)
    _update_device_vote(s)


def next_deadlines(s: DiskScope) -> list[Instant]:
    """Return when the next ballot may begin, and when a member's silence shows."""
    if not s.local_file.cluster.arbiter:
        return []
    timing = s.config.timing
    silent = (Instant(at + timing.lease_ms // 2 + 2 * timing.heartbeat_ms) for at in s.group.seen.values())
    return [s.arbiter.bid_at, *silent]


def all_voters(s: DiskScope) -> frozenset[NodeId]:
    """Return all nodes whose votes count."""
    return NOBODY.union(*(whole.nodes for whole in s.quorum.wholes))


def _responsive_members(s: DiskScope) -> frozenset[NodeId]:
    """Return the members that confirm heartbeats. One that hangs would cost the lease before it is declared absent."""
    seen = s.group.seen
    least = seen.get(s.me, 0) - s.config.timing.lease_ms // 2
    return frozenset(node for node in s.group.present if seen.get(node, least) >= least)


def _track_other_half(s: DiskScope, absent: frozenset[NodeId], now: Instant) -> None:
    """Begin anew if the other half has changed."""
    arbiter = s.arbiter
    if absent != arbiter.absent:
        arbiter.absent = absent
        arbiter.bid = NOBODY
        arbiter.tries = 0
        arbiter.refusal = ""
        arbiter.beaten = False
        arbiter.bid_at = Instant(now + YIELD_MS * should_yield_first_ballot(s, absent))
        if s.departure.emptying is not None:
            arbiter.bid_at = Instant(now + LEAVING_YIELD_MS)
        if presence.has_any_storage_failed(s):
            arbiter.bid_at = Instant(arbiter.bid_at + 2 * YIELD_MS)
        if arbiter.undecided:
            beats.speed_up_beats(s, now)  # the loser must learn soon that it has lost


def should_yield_first_ballot(s: DiskScope, absent: frozenset[NodeId]) -> bool:
    """Return whether the other half has the preferred node, and that node may be bidding."""
    prefer = s.config.disk.prefer if s.config.disk is not None else ""
    nodes = all_voters(s)
    if prefer == "master":
        named = s.arbiter.master
    elif prefer.isdigit():
        named = NodeId(int(prefer))
    else:
        named = None
    node = named if named is not None and named in nodes else min(nodes)
    marked = s.arbiter.claim is not None and node in s.arbiter.claim.mark
    return node in absent and not (marked or node in s.group.ring_nodes or s.group.gone.get(node) == "farewell")


def _contend_for_vote(s: DiskScope, side: frozenset[NodeId], now: Instant) -> None:
    """Take the next step, if the last reading has followed the write of this node's claim."""
    if s.mode is Mode.LEAVING and not s.arbiter.bid:
        _set_refusal(s, "this node is leaving, and would take the vote with it")
    elif why := _why_disk_unusable(s):
        if s.lease.ends is None:  # while the lease lasts, the path may come back in time
            _set_refusal(s, why)
    elif is_own_claim_read_back(s):
        claims = _claims_last_read(s)
        against = describe_mark_against_half(s, claims, side)
        s.arbiter.beaten = bool(against) or _has_other_half_dropped_claim(s)
        _set_refusal(
            s,
            ""
            if is_overruled_by_operator(s)
            else describe_missing_claims(s, claims) or against or why_ledger_forbids_bid(s, side),
        )
        if not s.arbiter.refusal:
            _advance_ballot(s, {s.me: Claim()} | claims, now)


def _has_other_half_dropped_claim(s: DiskScope) -> bool:
    """Return whether a node of the other half has written a cell without a claim: its cluster no longer has two halves."""
    cells = (s.disk.cells.get(node) for node in s.arbiter.absent)
    return any(cell is not None and cell.claim is None for cell in cells)


def is_overruled_by_operator(s: DiskScope) -> bool:
    """Return whether an operator has let this half go on. Its mark then refuses the former winner, should that return.

    After a boot, a higher mark is that of a later recovery.
    """
    return (
        s.replica.overruled
        and not admission.has_booted_since_recorded(s)
        and any(s.arbiter.absent <= named for named in s.quorum.without)
    )


def why_ledger_forbids_bid(s: DiskScope, side: frozenset[NodeId]) -> str:
    """Return why the ledger forbids a bid, or ''. The other half may have gone on while the disk was away."""
    if s.replica.doubt:
        return f"this node's ledger may be outdated: {s.replica.doubt}"
    return "" if s.quorum.is_in_sync_majority(side, 1) else "this half is out of sync, and the other may have a newer ledger"


def why_not_ready_for_split(s: DiskScope) -> str:
    """Return why some half could not win a split that came now, or ''."""
    claims = _claims_last_read(s)
    marked = NOBODY.union(*(claim.mark for claim in claims.values())) & all_voters(s)
    if why := _why_disk_unusable(s) or describe_missing_claims(s, claims):
        return why
    if marked:
        return f"{presence.format_node_names(s, marked)} is not yet in sync"
    slow = s.disk.slow or any(each.slow for each in s.disk.reports.values())
    return "the heartbeat disk is too slow for a vote within a lease" if slow else ""


def is_any_claim_missing(s: DiskScope) -> bool:
    """Return whether the last reading lacked a node's claim, so that no half can win."""
    return bool(describe_missing_claims(s, _claims_last_read(s)))


def _why_disk_unusable(s: DiskScope) -> str:
    if s.config.disk is None:
        return "the settings of this node have no [disk] device"
    if s.guard.diskless:
        return "xapi's state file has no room for a heartbeat disk"
    if s.guard.detached:
        return "xapi has not started its stack on this node"
    return s.disk.why and f"this node cannot use the heartbeat disk: {s.disk.why}"


def _claims_last_read(s: DiskScope) -> dict[NodeId, Claim]:
    """Return the claims of the last reading. A cell that went back may have lost a mark, and counts when it moves again."""
    cells = (cell for node, cell in s.disk.cells.items() if node == s.me or not s.disk.has_cell_gone_back(node))
    return {cell.node: cell.claim for cell in cells if cell.claim is not None}


def is_own_claim_read_back(s: DiskScope) -> bool:
    """Return whether the last reading has this node's claim, as this process has written it."""
    own = s.disk.cells.get(s.me)
    return bool(s.disk.life) and own is not None and (own.incarnation, own.claim) == (s.config.incarnation, s.arbiter.claim)


def describe_missing_claims(s: DiskScope, claims: dict[NodeId, Claim]) -> str:
    """Return whose claim is missing, or ''. That node may have won on another disk, or before this disk was formatted."""
    missing = all_voters(s) - claims.keys()
    return f"the disk does not say whether {presence.format_node_names(s, missing)} went on alone" if missing else ""


def describe_mark_against_half(s: DiskScope, claims: dict[NodeId, Claim], side: frozenset[NodeId]) -> str:
    """Return which mark leaves this half out, or ''. A mark with a lower ballot than one of this half has never won."""
    marks = [((claim.marked, node), frozenset(claim.mark)) for node, claim in claims.items()]
    ours = max((rank for rank, mark in marks if mark >= s.arbiter.absent and not mark & side), default=(0, 0))
    rank, mark = max((each for each in marks if each[1] & side), default=((0, NodeId(0)), NOBODY))
    if rank <= ours:
        return ""
    if mark == {rank[1]}:
        return f"{presence.format_node_names(s, mark)} could not store the ledger, and the other nodes may have a newer one"
    winner = presence.node_name(s, rank[1])
    return f"{winner} has won the vote without {presence.format_node_names(s, mark & side)}, and may have a newer ledger"


def _advance_ballot(s: DiskScope, claims: dict[NodeId, Claim], now: Instant) -> None:
    arbiter = s.arbiter
    mine = claims[s.me]
    if arbiter.bid and is_outbid(s, claims):
        arbiter.bid = NOBODY
        arbiter.tries = arbiter.tries + 1
        lower = sum(node < s.me for node in claims)
        arbiter.bid_at = Instant(now + lower * s.config.timing.retry_delay_ms(arbiter.tries, RETRY_MS))
    if not arbiter.bid:
        if now >= arbiter.bid_at and not should_delay_bid(s, now):
            arbiter.bid = arbiter.absent
            _set_claim(s, replace(mine, ballot=1 + max(claim.ballot for claim in claims.values())), now)
    elif mine.marked != mine.ballot:
        _set_claim(s, Claim(mine.ballot, tuple(sorted(arbiter.bid)), mine.ballot), now)
    else:
        arbiter.won = arbiter.bid
        s.out.log(NoteCode.ARBITER_WON, without=",".join(map(str, mine.mark)))


def should_delay_bid(s: DiskScope, now: Instant) -> bool:
    """Return whether this node may be without a network, while a node of the other half may be alive (safety rule 41)."""
    if s.config.disk is None or not uplink.remaining_doubt_ms(s, now):
        return False
    watched = now >= s.group.ring_since + s.config.disk.stale_ms
    return not watched or any(beats.is_node_beating(s, node, now) for node in s.arbiter.absent)


def is_outbid(s: DiskScope, claims: dict[NodeId, Claim]) -> bool:
    """Return whether another node has a higher ballot. An ended ballot counts too, because its mark may still land."""
    return max(claims, key=lambda node: (claims[node].ballot, node)) != s.me


def _mark_against_self(s: DiskScope, now: Instant) -> None:
    """Write a mark against this node, so that it cannot win after a boot with its old ledger (core/ledger/abstention)."""
    claim = s.arbiter.claim or Claim()
    if s.disk.life and s.me not in claim.mark:
        ballot = 1 + max(each.ballot for each in (claim, *_claims_last_read(s).values()))
        _set_claim(s, Claim(ballot, (s.me,), ballot), now)


def is_barred_from_winning(s: DiskScope) -> bool:
    """Return whether no arbiter can let this node go on alone."""
    claim = s.arbiter.claim
    return not s.local_file.cluster.arbiter or (claim is not None and s.me in claim.mark and is_own_claim_read_back(s))


def _erase_synced_from_mark(s: DiskScope, in_sync: frozenset[NodeId], now: Instant) -> None:
    """Take the members out of the mark, once a majority has stored that they are in sync."""
    arbiter = s.arbiter
    claim = s.arbiter.claim or Claim()
    if not s.disk.life or not is_committed_with_majority(s, in_sync):
        return
    mark = tuple(node for node in claim.mark if node not in in_sync and node in all_voters(s))
    if arbiter.claim is None or mark != claim.mark:
        if arbiter.won:
            s.out.log(NoteCode.ARBITER_FREE)
        _set_claim(s, replace(claim, mark=mark), now)


def is_committed_with_majority(s: DiskScope, in_sync: frozenset[NodeId]) -> bool:
    """Return whether the whole ledger is committed in this view, and has a majority in sync that includes this node."""
    most = s.me in in_sync and all(whole.is_node_majority(in_sync) for whole in s.quorum.wholes)
    return most and s.replica.committed == s.replica.version.index


def _set_claim(s: DiskScope, claim: Claim, now: Instant) -> None:
    """Change the claim. A vote that was won ends first, because it rests on the former claim."""
    s.arbiter.claim = claim
    s.arbiter.won = NOBODY
    s.disk.beat_at = now


def _set_refusal(s: DiskScope, why: str) -> None:
    if why and why != s.arbiter.refusal:
        s.out.log(NoteCode.ARBITER_REFUSED, why=why)
    s.arbiter.refusal = why


def _update_device_vote(s: DiskScope) -> None:
    """Tell corosync for which rings the device votes. A new process leaves the former one's vote alone while it bids."""
    arbiter = s.arbiter
    cluster = s.local_file.cluster
    bidding = not s.group.formed_once or (arbiter.undecided and not arbiter.refusal)
    if cluster.arbiter and (arbiter.registered or not bidding):
        nodes = Whole.from_votes({each.id: each.votes for each in cluster.nodes}, 0)
        if arbiter.told != (nodes, arbiter.won):
            arbiter.told = nodes, arbiter.won
            s.out.emit(CastVote(s.out.new_ticket(), nodes, arbiter.won))
    elif arbiter.registered and s.local_file.running >= cluster.id.version:  # until its reload, corosync needs the vote
        arbiter.told = None
        s.out.emit(CastVote(s.out.new_ticket(), None))
