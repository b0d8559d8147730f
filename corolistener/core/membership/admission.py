"""Checks that the ledger contains the boot id and timeouts that this node announced.

An increased lease duration takes effect only after this check passes.
"""

from corolistener.core.membership import waiver
from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model import arming, overlap
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Known
from corolistener.ids import Instant

VOTES_ONLY = ("votes_only", "true")
"""The field of `Known.later` by which answers know an absent node as no host of VMs. No decision reads it."""


def may_run_vms(s: MembershipScope, now: Instant) -> bool:
    """Return True if VMs may continue to run on this node."""
    return s.lease.is_valid(now) and s.mode in (Mode.ADOPTING, Mode.RUNNING)


def own_announcement(s: MembershipScope) -> Known:
    """Return this node's announcement: its boot id, its time limits, and its watchdog."""
    known = s.hold.with_announcement(armed_announcement(s))
    return arming.with_notice(waiver.with_waiver(known, s.watchdog.waiver), s.arming.notice)


def armed_announcement(s: MembershipScope) -> Known:
    """Return what this node announces while it is armed, and its watchdog may be a proof."""
    timing = s.config.timing
    armed_ms = 0 if s.watchdog.declared_off or s.guard.mute else s.watchdog.longest_ms
    stop_ms = s.config.serving.announced_ms
    later = s.watchdog.offer
    if armed_ms and overlap.is_allowed(timing, s.watchdog.feeds_slowly):
        later = (*later, overlap.FIELD)
    if s.config.vms.votes_only:
        later = (*later, VOTES_ONLY)
    return Known(s.me, s.config.boot, timing.lease_ms, timing.grace_ms, armed_ms, s.config.vms.weak, stop_ms, later)


def has_booted_since_recorded(s: MembershipScope) -> bool:
    """Return True if this node has booted since its ledger last recorded it."""
    row = s.replica.ledger.known.get(s.me)
    return row is None or row.boot != s.config.boot


def is_announcement_committed(s: MembershipScope, upto: int) -> bool:
    """Return True if the term is committed (`upto` >= 0) and the ledger has this node's current boot id and timeouts."""
    return upto >= 0 and s.group.settled and s.me in s.group.peers and s.replica.ledger.known.get(s.me) == own_announcement(s)


def is_admitted(s: MembershipScope, upto: int) -> bool:
    """Return True if the committed ledger contains this node's announced boot id and timeouts, and the node
    is not quarantined."""
    return is_announcement_committed(s, upto) and not s.group.peers[s.me].disallowed and not s.standing.asks_quarantine
