"""What a host knows about the age of the two copies without the ledger (safety rule 52, points 10 to 12).

DRBD forgets which copy is newer when a disk fails. The effect for mirrors asks these rules, and so does the simulator.

These points are for DRBD 8.4. DRBD 9 gets none of them.

The mark "paired" of point 11 is a file in /run. The handler sets it at the end of a resync that this host has fed, and removes
it before each consent. The daemon keeps it by `may_rely_on_peer`, before it reports. The permit cannot replace the mark: a copy
can be ahead without a permit, and a permit outlasts its resync. A current peer must learn of a failure, because it may have
acknowledged a write alone.

Point 12: during a resync, DRBD acknowledges a write that either disk has taken. If the source fails, no copy has everything. So
the handler notes that failure in /var/lib/drbd, and only `mirror repair` attaches the copy again. That command warns, but asks
no question: it destroys no whole copy, and the only other way on is a backup.

A host whose disk fails during a freeze gets no permit while DRBD awaits the handler, because DRBD 8.4 would crash the kernel.
That can still happen if the disk fails in the moment of the permit.
"""

from dataclasses import dataclass, replace

from corolistener.core.model.mirrors import CopyState, Disk

FAILED_SOURCE = "it has failed during a resync, and may lack the last writes; `corolistener mirror repair NAME` overrides that"
NOT_UNDER_GUEST = "the waiting guest could lose a write; migrate the other VMs off this host, and reset it"


@dataclass(frozen=True, slots=True, kw_only=True)
class Metadata:
    """What DRBD 8.4 has last stored about a copy.

    - `disk`: INCONSISTENT, OUTDATED or CONSISTENT.
    - `peer_outdated`: the peer was Outdated or Inconsistent.
    - `leads`: it has a bitmap UUID. So it has gone on without the other copy, and has not seen the end of a resync since.
    - `crashed`: it was in use when it lost its power or its disk.
    """

    disk: Disk
    connected: bool
    peer_outdated: bool
    leads: bool
    crashed: bool


def disk_state_at_attach(found: Metadata) -> Disk:
    """Return the state that a copy may claim before it has met its peer."""
    if found.disk is not Disk.CONSISTENT:
        return found.disk
    if found.connected and found.peer_outdated:
        return Disk.OUTDATED  # it fed a resync: the target may have finished, and gone on
    if found.leads or found.peer_outdated:
        return Disk.UP_TO_DATE
    return Disk.CONSISTENT


def metadata_for_attach(found: Metadata, named: bool) -> Metadata:
    """Return the metadata with which the copy attaches. `named`: the row says that only this copy counts."""
    state = disk_state_at_attach(found)
    if state is Disk.UP_TO_DATE:
        return replace(found, connected=False, peer_outdated=True)
    if state is Disk.CONSISTENT and named and found.crashed:
        # A thaw acknowledges writes even if the disk cannot store the new UUID. So this copy must win a tie.
        return replace(found, disk=Disk.OUTDATED, leads=True)
    return replace(found, disk=state, peer_outdated=False)


def size_at_attach(wanted: int, stored: int) -> int:
    """Return the size limit for an attach. DRBD truncates a copy to a lower limit, and a recovery may have lost a growth."""
    return max(wanted, stored)


def may_attach_alone(found: Metadata, requests_wait: bool) -> bool:
    """Return whether a primary without a good peer may attach this copy.

    DRBD repeats failed writes only on a disk that attaches UpToDate. Otherwise it acknowledges them when the peer has them,
    and the resync then overwrites them there.
    """
    if not found.leads:
        return False
    return disk_state_at_attach(found) is Disk.UP_TO_DATE or not requests_wait


def may_rely_on_peer(copy: CopyState, before: bool) -> bool:
    """Return whether the handler may let this host go on through its peer if its own disk fails."""
    if copy.disk is Disk.UNKNOWN:
        return before  # the handler may be running, and DRBD already calls the peer UpToDate
    if copy.disk is Disk.DISKLESS and not copy.primary:
        return False  # its disk may return as the source of a resync
    if copy.permit:
        return before and copy.peer_good  # the handler may have let this host write alone since the listing
    return copy.peer_good


def needs_disk_test(copy: CopyState) -> bool:
    """Return whether DRBD would notice a dead disk only after its host has got the row: at the thaw, or at a promotion."""
    waits = copy.awaits_handler or not copy.primary
    return waits and copy.good and not copy.connected
