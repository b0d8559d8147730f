"""Plans the commands `expected`, `votes` and `kill` so that they obey the majority rule (safety rule 3).

Each configuration transaction adds or removes only one vote. Then every majority before a step shares a node with every
majority after it. The functions refuse a request by raising RequestRefused.

corosync announces votes and expected votes in any order. So a step is refused unless the quorum holds with the lower votes and
the higher threshold. Completed steps stay after an interruption.

`votequorum_setexpected` is not used: it is lost at a restart, and can make two partitions quorate. So `expected` cannot revive
a minority.
"""

from collections.abc import Mapping

from corolistener.core.status.roster import Presence, Roster
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId

STEPS_MOST = 16
"""Maximum number of votes that one request may change. Each changed vote needs a reload of corosync on all nodes."""

Votes = dict[NodeId, int]


def check_changeable(roster: Roster) -> None:
    """Raise RequestRefused if votes must not be changed now."""
    if nodes := roster.nodes_in_state(Presence.DISALLOWED):
        why = f"votes cannot change while a node is disallowed ({', '.join(map(roster.node_name, nodes))})"
        raise RequestRefused("disallowed", f"{why}: `corolistener status` says what to do")
    if not roster.quorate:
        why = "only a part with quorum may change votes, because the other nodes may be running the VMs"
        raise RequestRefused("no-master", f"{why}: start or reconnect more nodes")


def votes_for_expected_total(roster: Roster, expected: int) -> Votes:
    """Return the votes that each node must have so that the cluster expects `expected` votes.

    To lower the total, take votes from dead nodes, highest id first. To raise the total, give one vote to each node that has no
    vote, starting with the members.
    """
    votes = roster.votes
    total = roster.device + sum(max(1, each) for each in votes.values())
    least = max(1, roster.present - roster.cast + roster.device)
    if expected < least:
        raise RequestRefused("unsafe", f"{least} votes are present, so {expected} is too low: stop nodes first")
    if expected > total:
        raise RequestRefused(
            "unsafe", f"all nodes have {total} votes, so {expected} is too high: see `corolistener votes N --node NODE`"
        )
    surplus = roster.device + sum(votes.values()) - expected
    for node in reversed(roster.nodes_in_state(Presence.DEAD)):
        taken = max(0, min(surplus, votes[node]))
        votes[node] -= taken
        surplus -= taken
    voteless = sorted((node for node in votes if not votes[node]), key=lambda node: not roster.seats[node].member)
    return votes | dict.fromkeys(voteless[:-surplus], 1)


def plan_vote_steps(roster: Roster, wanted: Mapping[NodeId, int]) -> list[tuple[NodeId, int]]:
    """Return the steps that lead to the votes in `wanted`: one (node, new votes) pair per configuration transaction.

    Raise RequestRefused if quorum could be lost during any step.
    """
    for node in sorted(wanted.keys() - roster.seats.keys()):
        raise RequestRefused("no-such-node", f"there is no node {node}")
    votes = roster.votes
    found = []
    count = sum(abs(wanted[node] - votes[node]) for node in wanted)
    if count > STEPS_MOST:
        raise RequestRefused("bad-request", f"that changes {count} votes: change at most {STEPS_MOST} at a time")
    if count and roster.two_node:
        raise RequestRefused("unsafe", "with two_node, each node has one vote: first remove two_node from corosync.conf")
    for node in sorted(wanted, key=lambda node: (not roster.seats[node].member, node)):
        while votes[node] != wanted[node]:
            before = dict(votes)
            votes[node] += 1 if wanted[node] > votes[node] else -1
            _check_quorum_is_kept(roster, before, votes)
            found.append((node, votes[node]))
    return found


def _check_quorum_is_kept(roster: Roster, *lists: Votes) -> None:
    """Refuse a step during which quorum could be lost.

    During a step, the nodes announce their new votes and expected votes in any order. So check the worst case: the lowest
    possible sum of the members' votes must reach the highest possible quorum threshold.

    The members must also be a majority without the quorum device, because the device cannot store the ledger.
    """
    here = min(sum(votes[node] for node, seat in roster.seats.items() if seat.member) for votes in lists)
    total = max(sum(votes.values()) for votes in lists)
    if 2 * here <= total or 2 * (here + roster.cast) <= total + roster.device:
        why = f"the members would have {here} of {total + roster.device} votes during this change, which costs the quorum"
        mend = "first start the nodes that are off, or remove their votes with `corolistener expected N`"
        if all(seat.member for seat in roster.seats.values()):
            mend = "first give another node more votes, with `corolistener votes N --node NODE`"
        raise RequestRefused("unsafe", f"{why}: {mend}")


def votes_for_own_removal(roster: Roster) -> Votes:
    """Return the vote change that sets this node's votes to 0, so that the other nodes no longer expect its vote.

    With `two_node` or a quorum device, every node must keep one vote, so the change is empty.
    """
    return {} if roster.two_node or roster.device else {roster.me: 0}


def check_kill(roster: Roster, node: NodeId, forced: bool) -> None:
    """Raise RequestRefused if this node must not stop corosync on `node`."""
    seat = roster.seats.get(node)
    name = roster.node_name(node)
    if seat is None or seat.presence is Presence.DEAD:
        raise RequestRefused("no-such-node", f"{name} is not in the ring: see `corolistener nodes`")
    if node == roster.me:
        raise RequestRefused("refused", f"{name} is this node: use `corolistener leave --force`")
    if len(roster.seats) == 2 and node < roster.me:
        why = "in a two-node cluster only the lower id may remove the other, so that they cannot remove each other"
        raise RequestRefused("refused", f"{why}: type `corolistener leave --force` on {name}")
    if roster.quorate and not forced and roster.present - seat.entry.votes < roster.needed:
        raise RequestRefused("unsafe", f"without {name} there is no quorum, and all VMs pause: --force does it anyway")
