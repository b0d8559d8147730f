"""Copies the state of a real device into one of sim/drbd. The simulator's commands and faults read only that shadow."""

import re

from corolistener.core.model.mirrors import Disk, Link
from corolistener.effects.mirror.listing import DISKS
from corolistener.sim.drbd.device import Sync

LINE = re.compile(r"cs:(\w+) ro:(\w+)/(\w+) ds:(\w+)/(\w+) . (.)")
"""A line of /proc/drbd. A secondary without a disk and a connection has only `cs:Unconfigured`."""
UNCONFIGURED = ("StandAlone", "Secondary", "Unknown", "Diskless", "DUnknown", "r")
SYNCS = {
    "Connected": Sync.NONE,
    "VerifyS": Sync.NONE,
    "VerifyT": Sync.NONE,
    "WFBitMapS": Sync.SOURCE_WAITS,
    "WFBitMapT": Sync.TARGET_WAITS,
    "WFSyncUUID": Sync.TARGET_WAITS,
    "SyncSource": Sync.SOURCE,
    "PausedSyncS": Sync.SOURCE,
    "SyncTarget": Sync.TARGET,
    "PausedSyncT": Sync.TARGET,
}
"""The states after a handshake."""


def follow(device, line):
    found = LINE.search(line)
    connection, role, peer_role, disk, peer_disk, suspended = found.groups() if found else UNCONFIGURED
    if connection in SYNCS:
        device.link = Link.CONNECTED
    elif connection == "StandAlone":
        device.link = Link.ALONE
    else:
        device.link = Link.WAITING
    device.sync = SYNCS.get(connection, Sync.NONE)
    device.primary = role == "Primary"
    device.peer_primary = peer_role == "Primary"
    device.disk = DISKS.get(disk, Disk.UNKNOWN)
    device.peer_disk = DISKS.get(peer_disk, Disk.UNKNOWN)
    device.fenced = suspended == "s"
