"""The listings of drbdsetup."""

import pytest

from corolistener.core.model.mirrors import Disk, Link
from corolistener.effects.mirror.listing import parse_resources
from corolistener.errors import EffectError

RECORDED = """\
exists resource name:mirror-web role:Primary suspended:no write-ordering:flush
exists connection name:mirror-web peer-node-id:0 conn-name:peer connection:Connected role:Secondary congested:no
exists device name:mirror-web volume:0 minor:7400 disk:UpToDate size:9216 read:0 written:0 al-writes:8 bm-writes:0 \
upper-pending:0 lower-pending:0 al-suspended:no blocked:no
exists peer-device name:mirror-web peer-node-id:0 conn-name:peer volume:0 replication:Established peer-disk:UpToDate \
resync-suspended:no received:0 sent:0 out-of-sync:0 pending:0 unacked:0
exists -
"""
"""From DRBD 8.4.11."""
NINE = """\
exists resource name:r role:Secondary suspended:no force-io-failures:no may_promote:no promotion_score:0
exists connection name:r peer-node-id:1 conn-name:_peer connection:Connected role:Primary
exists device name:r volume:0 minor:3 backing_dev:/dev/vg0/r disk:Inconsistent client:no quorum:yes size:4096
exists peer-device name:r peer-node-id:1 conn-name:_peer volume:0 replication:SyncTarget peer-disk:UpToDate peer-client:no \
resync-suspended:no done:75.00 out-of-sync:1024
exists path name:r peer-node-id:1 conn-name:_peer local:ipv6:[fd00::1]:7400 peer:ipv6:[fd00::2]:7400 established:yes
exists -
"""
"""Written after the source of drbd-utils 9.22."""


def test_a_connected_primary():
    (web,) = parse_resources(RECORDED).values()
    assert (web.minors, web.size, web.link) == ([7400], 9 << 20, Link.CONNECTED)
    assert web.disk is web.peer_disk is Disk.UP_TO_DATE
    assert web.primary
    assert not web.peer_primary
    assert not web.frozen


def test_a_handshake_is_no_connection():
    (web,) = parse_resources(RECORDED.replace("Established", "Off")).values()
    assert (web.link, web.peer_disk) == (Link.WAITING, Disk.UNKNOWN)


def test_a_resync_in_drbd_9():
    (found,) = parse_resources(NINE).values()
    assert found.resyncing
    assert found.peer_primary
    assert (found.disk, found.behind) == (Disk.INCONSISTENT, 1 << 20)


def test_a_cut_listing_is_refused():
    with pytest.raises(EffectError):
        parse_resources(RECORDED.removesuffix("exists -\n"))
