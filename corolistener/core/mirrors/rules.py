"""What a host may do with its copy of a mirror (safety rule 52; tests/models/mirror.pml).

Facts come in, and answers go out. core/mirrors/local_copies gathers the facts, and acts.

Safety rule 52, the copy that counts: A copy of a mirror that lacks an acknowledged write is excluded by a committed row, or is
not UpToDate in its own DRBD.

A mirror's row may name the only host whose copy counts, with a new number each time. The points of the rule:

1. Permit. DRBD calls the handler when a primary loses its peer, and before a resync. The handler waits for a file in /run,
   which the daemon writes only while a committed row names its host. The handler knows only the mirror's name. So a mirror
   that is being removed gets no permit, and an attach and the daemon's start remove a permit with another id.
2. Take. A host with an UpToDate copy asks for the row if it owns the disk and has no good peer, or if the other copy must
   catch up. The master refuses if the row names the other host, or if that host may write (core/mirrors/row_changes).
3. Return. Only the named host ends the exclusion. It removes the permit, then sees the peer UpToDate, and never uses that
   number again. Its own copy must be whole.
4. Promote only an UpToDate copy that no row excludes, under a lease. The host of the VM's committed placement owns the disk,
   and is primary even while the VM is off.
5. Connect. A meeting calls no handler, so a copy is attached without connecting, and connects only if `may_connect`. Between a
   meeting and its resync, the source writes alone, perhaps without a new UUID. So no VM starts beside a Consistent peer.
6. Two primaries exist only during a live migration. If their link breaks, a target that lacks some of the VM's memory destroys
   its instance, and demotes. The source aborts the migration, and gets the row.
7. Take over. Unless the peer is known to be secondary, the new owner gets the row, and disconnects by force before it starts
   the VM. It connects again only to a secondary, so no write of the old instance lands later.
8. Nothing of ours opens a mirror, because a read of a frozen device would hang, and prevent its demotion. A paused instance
   whose VM belongs elsewhere gets SIGKILL, because QEMU reads its disks after SIGTERM. One exception: the start of a VM that
   names a mirror as the volume of a pool may refresh that pool.
9. A blank copy is made only for a new mirror, or if `may_blank_copy` and `has_readable_source`. Meanwhile the old copy is
   down. If the source is lost first, the old copy is attached, but never connected. A discard of the source then withdraws the
   order.
10. Attach. The daemon corrects DRBD's flags before an attach (core/mirrors/trust).
11. A disk may fail at any moment. DRBD then calls a stale peer UpToDate. So the handler disconnects, unless the host is
    connected and has the mark "paired" (core/mirrors/trust).
12. A source that fails during its resync needs an operator (core/mirrors/trust).
13. A copy is kept apart as by a cut: the other host disconnects first, and takes the row afterwards (`must_drop_link`).
14. A mirror that begins with one copy names its host from the start. That host forces its zeros to UpToDate only in the stage
    `creating`, with a permit, and before it connects.
15. A mirror grows alone on a disconnected primary with a permit. The copies meet only after the other host has extended its
    volume. A recovery can lose the growth from the row, so no copy is attached below the size in its metadata.

`recover` and `mirror discard` override the rule. Each names the remaining host, which may then promote a Consistent or Outdated
copy. A recovery never names an excluded copy, and keeps the copies apart until one is discarded. It leaves a mirror alone whose
remaining host is named and still has its permit. Members that have a quorum may recover only if a mirror needs it.

These states lose nothing, but need an operator:

- Both hosts have lost their power, and one does not return.
- A host has booted, its copy is not UpToDate, and the other disk has failed or is blank. That disk may have the last writes.
- Point 10 refuses a mended disk that had failed during a freeze, with the other disk, or while it fed a resync. The guest stays
  frozen until its host is reset. DRBD refuses likewise if the mirror has grown alone since the last meeting.
- The named host's disk fails after a resync, before the row is returned. The good copy stays excluded until that disk is
  attached again, or is discarded.
- The excluded copy is frozen, and the named copy is Consistent after a boot. A freeze outlasts the guest, so the excluded host
  must boot too.
- The source of a resync loses power, and the target's host does not return. The source waits for `recover --without`.
"""

from dataclasses import dataclass
from enum import Enum

from corolistener.core.model.mirrors import ATTACHED, WHOLE, CopyState, Disk, Link, Mirror, MirrorStage
from corolistener.core.protocol.mirrors import CopyReport, MirrorStep, Stand
from corolistener.ids import NodeId


class MirrorClaim(Enum):
    """Why this host should be primary."""

    NONE = "none"
    OWNS = "owns"
    """The disk belongs here, and no instance has it."""
    RUNS = "runs"
    ARRIVES = "arrives"
    """A live migration to this host has not brought all memory yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """What decides about one copy.

    - `spent`: this host has handed the row's number back.
    - `other`: the other host's report in this view.
    - `other_here`: that host is a member, or its daemon restarts.
    - `other_owns`: the ledger lets that host be primary.
    - `other_apart`: an operator has taken the other copy offline, or its resyncs pause.
    """

    me: NodeId
    row: Mirror
    copy: CopyState
    claim: MirrorClaim
    spent: bool
    other: CopyReport | None
    other_here: bool
    other_owns: bool
    other_apart: bool = False

    @property
    def made(self) -> bool:
        return self.copy.serial == self.row.side_of(self.me).serial

    @property
    def other_made(self) -> bool:
        return self.other is not None and self.other.state.serial == self.row.side_of(self.row.peer_of(self.me)).serial

    @property
    def holds(self) -> bool:
        return self.row.sole == self.me and not self.spent

    @property
    def permitted(self) -> bool:
        return self.holds and self.copy.permit


def must_avoid_peer(f: Facts) -> bool:
    """Return whether this host stays away from the other copy. It never does while that host may need this copy."""
    if not (f.other_apart and f.made and f.copy.good) or f.row.excludes_copy_on(f.me):
        return False
    if f.copy.failing and not f.row.sole:
        return False  # the guest needs the other copy
    return not (f.other_owns or f.copy.peer_primary or (f.other is not None and f.other.primary))


def must_initialise_alone(f: Facts) -> bool:
    """Return whether this host's zeros are the first data of a mirror that is made without the other host."""
    is_unconfirmed = f.copy.disk in ATTACHED and not f.copy.good
    return f.row.stage is MirrorStage.CREATING and f.row.accepted and f.holds and is_unconfirmed


def must_grow_alone(f: Facts) -> bool:
    """Return whether the device must grow without the other copy. DRBD does that only while it is not connected."""
    is_due = f.copy.device_size < f.row.size <= f.copy.volume_size
    is_only_copy = f.permitted and f.copy.good and not (f.copy.peer_good or f.copy.peer_primary)
    return is_due and is_only_copy and f.copy.primary and not f.copy.failing


def is_too_small(copy: CopyState, other: CopyState) -> bool:
    """Return whether DRBD would refuse this copy, because the other one has grown alone."""
    return copy.disk in ATTACHED and other.disk in WHOLE and copy.volume_size < other.device_size


def must_follow_peer_growth(f: Facts) -> bool:
    """Return whether this host must connect after the other, whose device is larger.

    Only CONNECT raises DRBD's limit for the size. The other host refuses a lower one, and is then not connected again.
    """
    if f.other is None or f.copy.disk not in ATTACHED:
        return False
    theirs = f.other.state
    return theirs.disk in WHOLE and theirs.link is Link.ALONE and f.copy.device_size < theirs.device_size


def must_be_sole_copy(f: Facts) -> bool:
    """Return whether this copy must be the only one that counts: to write, to take over, or to let the other catch up."""
    if not f.made or not f.copy.good:
        return False
    if f.other is not None and not f.other_made:
        return True
    if f.copy.peer_good:
        return f.claim is MirrorClaim.OWNS and f.copy.peer_primary and not f.other_here
    other_waits = f.other is not None and not f.other.state.good
    return f.claim in (MirrorClaim.OWNS, MirrorClaim.RUNS) or f.copy.connected or other_waits


def may_give_up_sole_copy(f: Facts) -> bool:
    """Return whether the peer has all that this copy has. Without a whole copy here, DRBD calls any peer UpToDate."""
    return f.copy.peer_good and f.copy.disk in WHOLE and not must_be_sole_copy(f)


def stand_to_report(f: Facts) -> Stand:
    """Return what this host tells the master and its peer."""
    if f.holds:
        return Stand.NONE if may_give_up_sole_copy(f) else Stand.HOLDS
    if f.row.excludes_copy_on(f.me):
        return Stand.NONE
    if f.copy.failing:
        return Stand.NONE  # the row would exclude the only copy that works
    if must_be_sole_copy(f):
        return Stand.TAKES
    return Stand.RETURNS if f.spent else Stand.NONE


def may_connect(f: Facts) -> bool:
    """Return whether DRBD may meet its peer.

    A meeting makes a Consistent or Outdated copy UpToDate, and lets a frozen primary send or acknowledge its waiting writes.
    DRBD finds the newer copy only if both hosts have their disks.
    """
    if f.other is None or f.row.kept or _awaits_blank_copy(f) or must_avoid_peer(f) or must_initialise_alone(f):
        return False
    theirs = f.other.state
    if _volumes_differ(f, theirs):
        return False
    if f.other.primary and not f.other_owns and f.row.sole == f.me:
        return False
    if f.copy.good:
        return True
    compares = f.copy.disk in ATTACHED and theirs.disk in ATTACHED
    if not (theirs.good or compares):
        return False
    return _may_catch_up(f, f.other)


def _volumes_differ(f: Facts, theirs: CopyState) -> bool:
    """Return whether the other copy must be replaced first, or one of the two must grow."""
    if theirs.disk in ATTACHED and not f.other_made:
        return True
    return must_grow_alone(f) or must_follow_peer_growth(f) or is_too_small(f.copy, theirs) or is_too_small(theirs, f.copy)


def _awaits_blank_copy(f: Facts) -> bool:
    """Return whether this host must not connect before its blank copy is made. A primary without a disk goes on meeting its
    peer, because its guest works through that peer's disk."""
    return not (f.made or (f.copy.primary and f.copy.disk is Disk.DISKLESS))


def _may_catch_up(f: Facts, other: CopyReport) -> bool:
    theirs = other.state
    if f.row.excludes_copy_on(f.me):
        return other.stand is Stand.HOLDS and other.number == f.row.number and not (theirs.good and theirs.frozen)
    if f.holds:
        if f.copy.disk not in ATTACHED and (not f.copy.connected or theirs.peer_good):
            return False
        may_be_frozen = theirs.good and (other.primary or theirs.frozen)
        return f.copy.disk is Disk.OUTDATED or not may_be_frozen
    return not f.row.sole and not theirs.good


def must_stay_frozen(copy: CopyState) -> bool:
    """Return whether a disk has failed during a freeze. DRBD would acknowledge the waiting writes, which no disk has."""
    return copy.awaits_handler and (copy.failing or copy.disk not in ATTACHED)


def must_drop_link(f: Facts) -> bool:
    """Return whether this host must drop its link.

    A copy is kept apart as by a cut: the row comes afterwards. A row that came first could be returned on a dead link's word.
    If the only copy that counts has failed, DRBD would by itself serve the excluded one in its place.
    """
    if must_avoid_peer(f):
        return f.copy.link is not Link.ALONE and (f.other is not None or f.permitted)
    if must_follow_peer_growth(f):
        return f.copy.link is Link.WAITING
    return f.row.sole == f.me and f.copy.disk is Disk.DISKLESS and f.copy.link is Link.WAITING


def may_blank_copy(f: Facts) -> bool:
    """Return whether this host may replace its copy by a blank one. The order may be weeks old, or from a recovered ledger."""
    if f.copy.serial > f.row.side_of(f.me).serial:
        return False
    if f.row.stage is MirrorStage.CREATING:
        return True
    if f.other is None or not f.other_made or f.other.state.failing:
        return False
    other_has_data = f.other.state.good or (f.row.accepted and f.other.state.disk in WHOLE)
    return other_has_data and f.row.excludes_copy_on(f.me) and not f.row.kept


def has_lost_source(f: Facts) -> bool:
    """Return whether the copy that should replace this host's old one is away, or has failed."""
    if not 0 < f.copy.serial < f.row.side_of(f.me).serial or f.row.stage is MirrorStage.CREATING:
        return False
    if f.other is None:
        return not f.other_here
    return not f.other.state.serial or f.other.state.disk is Disk.DISKLESS or f.other.state.failing


def has_readable_source(f: Facts) -> bool:
    """Return whether a blank copy can be rebuilt. A read error in the resync would take the source away from its guest."""
    if f.row.stage is MirrorStage.CREATING:
        return True
    check = None if f.other is None else f.other.source
    return check is not None and check.serial == f.row.side_of(f.me).serial and check.done and not check.unreadable


def peer_is_secondary(f: Facts) -> bool:
    """Return whether it is certain that the other host has no write left to send."""
    if f.copy.peer_primary:
        return False
    return f.copy.connected if f.other is None else not f.other.primary


def is_exclusive_writer(f: Facts) -> bool:
    """Return whether no write of the other host can reach this copy."""
    return peer_is_secondary(f) or (f.permitted and f.copy.link is Link.ALONE)


def next_promotion_step(f: Facts) -> MirrorStep | None:
    """Return the next step toward a primary on which a VM can start or arrive."""
    if f.claim not in (MirrorClaim.OWNS, MirrorClaim.ARRIVES) or not f.made:
        return None
    if f.copy.disk in (Disk.CONSISTENT, Disk.OUTDATED):
        return _next_forced_step(f)
    both_count = not f.row.sole and f.copy.peer_good
    if not f.copy.good or not (both_count or f.permitted):
        return None
    if f.claim is MirrorClaim.ARRIVES or is_exclusive_writer(f):
        return None if f.copy.primary else MirrorStep.PROMOTE
    will_demote = f.other_here and f.copy.connected
    return MirrorStep.DISCONNECT if f.permitted and not will_demote else None


def _next_forced_step(f: Facts) -> MirrorStep | None:
    if not (f.row.accepted and f.permitted) or f.copy.connected:
        return None
    return MirrorStep.FORCE if f.copy.link is Link.ALONE else MirrorStep.DISCONNECT
