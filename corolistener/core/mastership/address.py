"""Handles cloud IP events: another program removed or added the address, another machine uses it, or its device appeared."""

from collections.abc import Iterator

from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model.config import CloudAddress
from corolistener.core.protocol.actions import AnnounceAddress, DropAddress, Until
from corolistener.core.protocol.events import AddressAppeared, AddressConflict, AddressGone, DeviceCame
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.reasons import Reason
from corolistener.ids import Instant, NodeId

REMEMBERED_MS = 24 * 3_600_000
"""How long the status shows that another program added the cloud IP (ms). The notice must still be visible the next day."""


def on_address_event(
    s: MastershipScope, event: AddressGone | AddressAppeared | DeviceCame | AddressConflict, now: Instant
) -> None:
    duty = s.duties.address
    match event:
        case AddressGone():
            if duty.had is not False:
                s.out.log(NoteCode.ADDRESS_LOST)
                duty.on_external_change(False, now, s.config.timing)
        case AddressAppeared(device, prefix):
            s.out.log(NoteCode.ADDRESS_APPEARED, device=device, prefix=prefix)
            recent = {name: (times, Instant(now - ago)) for name, times, ago in recent_appearances(s, now)}
            s.duties.appeared = {**recent, device: (recent.get(device, (0, now))[0] + 1, now)}
            duty.on_external_change(True, now, s.config.timing)
        case DeviceCame():
            duty.retry_at = now
        case AddressConflict(mac):
            s.out.log(NoteCode.ADDRESS_CONFLICT, mac=mac)
            if s.role.acting:
                announce_cloud_ip(s)


def recent_appearances(s: MastershipScope, now: Instant) -> Iterator[tuple[str, int, int]]:
    """Yield (device, count, ms since the last time) for each device on which another program recently added the cloud IP."""
    for device, (times, last) in sorted(s.duties.appeared.items()):
        if now < last + REMEMBERED_MS:
            yield device, times, now - last


def is_cloud_ip_cut_off(s: MastershipScope, node: NodeId) -> bool:
    """Return whether a member has reported that its cloud IP reaches no client. The address then moves before the service."""
    peer = s.group.peers.get(node)
    cloud = s.config.cloud
    return peer is not None and cloud is not None and bool(peer.unable) and cloud.device in dict(peer.health.uplinks)


def on_config_changed(s: MastershipScope, old: CloudAddress | None) -> None:
    """Drop the old cloud IP if the configured cloud IP has changed."""
    if old is not None and old != s.config.cloud and s.duties.address.had is not False:
        s.out.emit(DropAddress(s.out.new_ticket(), old, Reason.CONFIGURED))
        s.duties.address.ticket = None
        s.duties.address.had = False


def announce_cloud_ip(s: MastershipScope) -> None:
    """Announce the cloud IP to the neighbours in the network. The action may start only before the lease ends."""
    if s.config.cloud is not None and s.lease.ends is not None:
        until = Until(s.group.ring, s.lease.ends)
        s.out.emit(AnnounceAddress(s.out.new_ticket(), s.config.cloud, until))
