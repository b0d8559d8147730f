"""Decides when half of a cluster, such as one node of two, goes on alone (core/ledger/sync; safety rule 25).

The half has a quorum by two_node or a quorum device, but cannot commit. Its master collects the proofs about the missing
nodes, and opens a term that holds them. It does so only if it knows that the other half has not done the same.
"""

from collections.abc import Sequence

from corolistener.core.fencing import kinds, proofs, start_grace
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication, state_disk, sync, witnesses
from corolistener.core.membership import presence, recount
from corolistener.core.model.levels import ALONE_SINCE
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Proven
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

OVERRULE = "corolistener recover --without"


def leads(s: FencingScope, now: Instant) -> bool:
    """Return whether this node must get the proofs with which its half goes on alone. With two_node, it is not acting yet.

    A node that cannot store the ledger could use no proof.
    """
    running = s.lease.valid(now) and not state_disk.failing(s) and s.mode in (Mode.ADOPTING, Mode.RUNNING)
    return running and s.elected.master == s.me and replication.stranded(s) and _complete(s) and sync.current(s) and voted(s)


def stale(s: FencingScope) -> bool:
    """Return whether the members are a half that must take nothing, because the other half may be going on without a vote."""
    if not sync.halves(s) or replication.enough(s, s.group.present) or _newcomers(s):
        return False
    forgot = bool(s.replica.doubt) or s.replica.version == witnesses.NOTHING
    return (forgot and s.quorum.exclusive) or sync.may_be_stale(s)


def voted(s: FencingScope) -> bool:
    """Return whether the members have a quorum by themselves. The ring may owe its quorum to a node without a daemon."""
    return s.quorum.holds(s.group.present)


def _complete(s: FencingScope) -> bool:
    """Return whether the members have every change that was committed before they were left alone, and know this rule."""
    intact = [node for node, version in witnesses.versions(s).items() if version != witnesses.NOTHING]
    return s.group.level >= ALONE_SINCE and replication.told(s, intact)


def proceed(s: FencingScope, now: Instant) -> None:
    """Open a term without the missing nodes once each is proven to run nothing. Until then, log what is missing."""
    if now >= _met_at(s) and (why := _outvoted(s)):
        s.tell("ledger-waits", NoteCode.LEDGER_WAITS, why=why)
    if not replication.stranded(s) or _newcomers(s) or any(presence.here(s, node) for node in sync.missing(s)):
        return
    if leads(s, now):
        _go_on(s, now)
    elif s.elected.master == s.me and s.mode is Mode.RUNNING and not s.arbiter.undecided and (why := barred(s)):
        s.tell("ledger-waits", NoteCode.LEDGER_WAITS, why=why)


def _met_at(s: FencingScope) -> Instant:
    """Return when a node that has just started would have met the others. Until then, their absence is not worth a log line."""
    return Instant(s.group.ring_since + s.config.timing.lease_ms)


def _go_on(s: FencingScope, now: Instant) -> None:
    found = {node: _proof(s, node, now) for node in sync.missing(s)}
    for node in [node for node, proof in found.items() if proof is None and node in s.fencing.gone]:
        if start_grace.over(s, node, now):
            proofs.remind(s, node, now)
    proven = tuple(proof for proof in found.values() if proof is not None)
    idle = s.replica.opening != s.group.epoch and not s.replica.proposing
    if len(proven) == len(found) and idle and witnesses.has_newest(s):
        for proof in proven:
            if s.replica.ledger.proven(proof.node) is None:
                proofs.log(s, proof)
        replication.open_term(s, proven)


def obstacle(s: FencingScope) -> str:
    """Return what a half waits for before it goes on alone, and the command that helps; '' if the members are no such half."""
    if why := _outvoted(s):
        return why
    nodes = sync.missing(s) if s.quorate else [entry.id for entry in s.in_force.nodes if entry.id not in s.group.present]
    if not (replication.stranded(s) or _without_quorum(s)) or not nodes or any(presence.here(s, node) for node in nodes):
        return ""
    if not s.quorate:
        unvoted = s.quorum.exclusive and not s.quorum.device
        return "the quorum device does not vote for this node, and " * unvoted + _unknown(s, nodes)
    return barred(s) or _awaited(s, nodes)


def _outvoted(s: FencingScope) -> str:
    """Return why the members have no quorum while nodes are out of sync, or ''."""
    if s.quorate or not s.quorum.without or not s.matched or not s.group.settled or s.me not in s.group.peers:
        return ""
    absent = sorted({entry.id for entry in s.in_force.nodes} - set(s.group.present))
    if not s.quorum.holds(s.group.present):
        needed = [node for node in absent if node not in s.quorum.without[-1]]
        return _unknown(s, needed, absent)
    if recount.listens(s) and not recount.awaits_others(s):
        return _listening(s, absent)
    return _unknown(s, absent) if recount.awaits_others(s) or recount.missed_recovery(s) else ""


def _listening(s: FencingScope, absent: list[NodeId]) -> str:
    names = presence.listed(s, absent)
    until = "until its public link works" if s.uplink.dead else f"for {recount.listening_ms(s) // 1000} s"
    return f"this node has booted, and listens for {names} {until}; if it is off, `{_overrule(s, absent)}` ends that"


def barred(s: FencingScope) -> str:
    """Return why no proof lets this half go on; '' if a proof would, as far as this node knows."""
    if not replication.stranded(s) or _newcomers(s) or (_complete(s) and (sync.current(s) or s.elected.master != s.me)):
        return ""
    return _unknown(s, sync.missing(s))


def _unknown(s: FencingScope, nodes: list[NodeId], absent: Sequence[NodeId] = ()) -> str:
    if not nodes:
        return ""
    names = presence.listed(s, nodes)
    return f"{names} may have gone on alone; start it, or if it is off and stays off, run `{_overrule(s, absent or nodes)}`"


def _overrule(s: FencingScope, nodes: Sequence[NodeId]) -> str:
    return f"{OVERRULE} {presence.argument(s, *nodes)}"


def _awaited(s: FencingScope, nodes: list[NodeId]) -> str:
    node = next((node for node in nodes if s.replica.ledger.proven(node) is None), nodes[0])
    name, word = presence.called(s, node), presence.argument(s, node)
    if _newcomers(s):
        return f"{name} has not joined yet; run `corolistener join ADDRESS` there, or `corolistener node remove {word}` here"
    if s.uplink.dead:
        return f"this node's public link is dead, so it spares {name}; repair the link, or run `corolistener fence {word}`"
    return f"no proof yet that {name} runs nothing; if it is certainly off, run `corolistener fence --confirm {word}`"


def _without_quorum(s: FencingScope) -> bool:
    """Return whether the members are a half, but lack the device's vote or are held up by wait_for_all."""
    wholes, present = s.quorum.wholes, s.group.present
    return s.matched and not s.quorate and sync.halves(s) and all(2 * each.of(present) == each.all for each in wholes)


def _newcomers(s: FencingScope) -> bool:
    """Return whether all missing nodes have only just been listed. That is the normal course of a `join`."""
    return s.me in s.replica.ledger.known and s.replica.ledger.known.keys().isdisjoint(sync.missing(s))


def _proof(s: FencingScope, node: NodeId, now: Instant) -> Proven | None:
    """Return the proof about a missing node, or None. No timeout counts while the node may still believe that it is current."""
    found = s.replica.ledger.proven(node) or proofs.valid(s, node, now)
    early = found is not None and kinds.KINDS[found.kind].needs_clock and now < (_given_up_at(s, node) or now + 1)
    return None if early else found


def _given_up_at(s: FencingScope, node: NodeId) -> Instant | None:
    """Return the time by which a lost node has stopped counting itself as current (`sync.watch`), whatever its settings."""
    known, since = proofs.announced(s, node), s.fencing.gone.get(node)
    waits_ms = known.lease_ms + known.grace_ms + known.watchdog_ms + s.config.timing.margin_ms
    return Instant(since + waits_ms) if since is not None else None


def fences_at(s: FencingScope, node: NodeId) -> Instant:
    """Return when a lost node may be fenced. With two_node, it may be fencing this node too, so the former master is first.

    A node whose storage has failed is last.
    """
    if s.quorum.exclusive or node not in s.fencing.gone:
        return Instant(0)
    turn = 1 if node in s.holders.possible else 0
    if presence.lacks_storage(s):
        turn += 2
    return Instant(s.fencing.gone[node] + turn * s.config.timing.slave_delay_ms)


def deadline(s: FencingScope) -> list[Instant | None]:
    """Return when a missing node may be fenced, when a timeout about it counts, and when to log the lack of a quorum."""
    found = [at for node in s.fencing.gone if sync.halves(s) for at in (fences_at(s, node), _given_up_at(s, node))]
    return [*found, _met_at(s)] if s.quorum.without else found
