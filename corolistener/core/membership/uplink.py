"""Tracks whether this node's public link works. A node without a network must not conclude that the others are lost.

Safety rule 41, an outage is no failure: A quorum that returns counts as a start of the cluster. A half whose public link is
dead, or has just returned, delays its proofs and its ballots.

A switch port that has its carrier again may not forward for half a minute, and the other ports may return later still. So the
doubt lasts for `Timing.doubt_ms` after the link is back, unless all nodes are heard before that.

The doubt goes before `prefer` and `slave_delay_s`. It also ends when the half has won the disk's vote, because the link may
never return. The ring's own link is no public link: on a direct cable, it loses its carrier when the other node dies.
"""

from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model import need_texts, needs
from corolistener.core.model.vm import Network
from corolistener.core.protocol.events import UplinksChanged
from corolistener.ids import Instant


def on_uplinks_changed(s: MembershipScope, event: UplinksChanged, now: Instant) -> None:
    """Record whether the public link is dead."""
    s.uplink.lost = event.lost
    _update_link_state(s, now)


def recheck_if_networks_changed(s: MembershipScope, now: Instant) -> None:
    """Judge the link again if libvirt's networks have changed. After a boot, they are known later than the devices."""
    capacity = s.config.vms.capacity
    if capacity is not None and capacity.networks != s.uplink.networks:
        s.uplink.networks = capacity.networks
        _update_link_state(s, now)


def _update_link_state(s: MembershipScope, now: Instant) -> None:
    dead = is_public_link_dead(s, s.uplink.lost, s.uplink.networks)
    if dead != s.uplink.dead:
        s.uplink.dead = dead
        s.uplink.back_at = None if dead else now


def is_public_link_dead(s: MembershipScope, lost: tuple[tuple[str, str], ...], networks: tuple[Network, ...]) -> bool:
    """Return whether these lost links include the device of the cloud IP, or without one, all bridges of running VMs."""
    if not lost:
        return False
    if s.config.cloud is not None:
        return s.config.cloud.device in dict(lost)
    wanted = needs.all_need_texts(row.vm for row in s.replica.ledger.placements.values() if row.on)
    wanted -= {each.need for each in networks if each.local}
    links = need_texts.network_devices_in(wanted)
    links |= {device for each in networks if each.need in wanted for device in each.devices}
    return bool(links) and links <= dict(lost).keys()


def end_doubt_if_all_present(s: MembershipScope, now: Instant) -> list[Instant]:
    """End the doubt if all nodes are members, a lease after the link is back. Return when to look again.

    A ring that the interruption has broken ends within a lease.
    """
    back_at = s.uplink.back_at
    timing = s.config.timing
    if back_at is None:
        return []
    whole = all(entry.id in s.group.peers for entry in s.in_force.nodes)
    if whole and now >= back_at + timing.lease_ms:
        s.uplink.back_at = None
    return [Instant(back_at + timing.lease_ms), Instant(back_at + timing.doubt_ms)]


def remaining_doubt_ms(s: MembershipScope, now: Instant) -> int:
    """Return for how long at least the silence of other nodes may be this node's own fault; 0 if its network works."""
    doubt_ms = s.config.timing.doubt_ms
    if s.uplink.dead:
        return max(doubt_ms, 1)
    return 0 if s.uplink.back_at is None else max(0, s.uplink.back_at + doubt_ms - now)
