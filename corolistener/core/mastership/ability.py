"""Decides whether this node is fit to be master, and reports the result to the members (safety rule 17).

The daemon checks the required directories, network device and hook before they are needed. A persistent problem makes the
node ineligible. The node becomes eligible again after a much longer time without a problem, so an unstable disk causes
only one failover."""

from corolistener.core.fencing import agents
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.events import Probed
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Able
from corolistener.ids import Instant, NodeId

UNABLE_MS = 10_000
ABLE_AGAIN_MS = 30_000
WHY_MOST = 200
"""Maximum length, in characters, of the reason that is sent to the members."""


def probed(s: MastershipScope, event: Probed, now: Instant) -> None:
    """Record the result of a check (probe) of this node's fitness to be master.

    If the first probe after the daemon's start finds a problem, the problem takes effect without the usual delay. Otherwise a
    daemon restart would make a faulty node eligible as master for a while.
    """
    ability, why = s.ability, "; ".join(event.problems)[:WHY_MOST]
    if not ability.looked and why:
        ability.unable = why
    if not ability.looked or bool(why) is not bool(ability.found):
        ability.since = now
    ability.looked, ability.found = True, why
    if ability.unable and why:
        ability.unable = why


def proceed(s: MastershipScope, now: Instant) -> None:
    """Update whether this node can be master, once the probe result is stable. Report changes to the members."""
    ability = s.ability
    due = _due(s)
    if due is not None and now >= due:
        ability.unable = ability.found
    peer = s.group.peers.get(s.me)
    if peer is None or not s.group.settled:
        return
    able = Able(ability.unable, agents.unfenced(s))
    if Able(peer.unable, peer.unfenced) != able and ability.told != (s.group.epoch, able):
        ability.told = s.group.epoch, able
        s.out.do(Multicast(able))


def delivered(s: MastershipScope, sender: NodeId, message: Able) -> None:
    """Record whether a member can take the duties of a master, and the errors of its fence agents."""
    if s.group.able(sender, message.why, message.unfenced) and message.why:
        s.out.note(NoteCode.UNABLE, node=sender, why=message.why)


def _due(s: MastershipScope) -> Instant | None:
    """Return when the latest probe changes this node's eligibility as master, unless a later probe has another result."""
    ability = s.ability
    if bool(ability.found) is bool(ability.unable):
        return None
    return Instant(ability.since + (UNABLE_MS if ability.found else ABLE_AGAIN_MS))


def deadline(s: MastershipScope) -> Instant | None:
    """Return when `proceed` must run again."""
    return _due(s)
