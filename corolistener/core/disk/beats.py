"""Writes this node's cell once a beat, and tracks whose cells move. At most one beat is in flight.

Safety rule 26, the disk only adds: The heartbeat disk adds a proof, and removes none. A cell that stands still, is torn or
belongs to another cluster proves nothing. A majority keeps its lease without the disk.

A node's *life* rises with each start of its daemon, and its *sequence* with each beat. A node *moves* if the reader has seen a
higher (life, sequence) within `stale_ms`, by its own clock. A new process reads its slot before it writes, and takes a higher
life. No member is fenced only because it has lost its path.

Both sides beat faster after a loss, because request, promise, answer and second reading would otherwise take a beat each.
"""

from dataclasses import replace

from corolistener.core.disk.scope import DiskScope
from corolistener.core.membership.facts import LeaseExpired
from corolistener.core.model.disk import Cell, Mail, Reading
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.actions import BeatDisk
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, NodeId, Ticket

HURRY_MS = 200
"""The time between beats while a poison request or its answer is expected."""
LATE_BEATS = 3
"""A beat that has not ended after this number of beats is overdue."""
UNKNOWN = "unknown"
"""The promise that a process inherits if its slot is unreadable. No request has this token."""


def start_beat_if_due(s: DiskScope, now: Instant) -> None:
    """Begin the next beat if it is due. The first beat of a process only reads."""
    config = s.config.disk
    disk = s.disk
    if config is None or s.mode is Mode.LEFT or s.guard.detached or s.guard.diskless:
        return
    if disk.ticket is None and now >= disk.beat_at:
        disk.ticket = s.out.new_ticket(Owner.DISK)
        disk.began = now
        disk.beat_at = Instant(now + (min(HURRY_MS, config.beat_ms) if now < disk.hurry_until else config.beat_ms))
        disk.sequence = disk.sequence + 1 if is_own_life_on_disk(s) else 1
        disk.writing = _build_own_cell(s, now) if disk.life else None
        s.out.emit(BeatDisk(disk.ticket, disk.writing, config.stale_ms, _request_cells_to_write(s) if disk.life else ()))


def is_own_life_on_disk(s: DiskScope) -> bool:
    """Return whether a cell of this life is on the disk. Until then, the next process may choose the same life.

    So the sequence waits at 1. Otherwise a late write of this process could outrank all cells of the next one.
    """
    own = s.disk.cells.get(s.me)
    return s.disk.sequence > 1 or (own is not None and (own.incarnation, own.life) == (s.config.incarnation, s.disk.life))


def mark_slow_if_overdue(s: DiskScope, now: Instant) -> None:
    """Count the path as slow if the beat in flight is overdue. It is lost only when a single call takes `stale_ms`."""
    if has_become_slow(s, now):
        s.disk.slow = True
        s.out.log(NoteCode.DISK_SLOW, limit_ms=overdue_after_ms(s))


def has_become_slow(s: DiskScope, now: Instant) -> bool:
    """Return whether the beat in flight is overdue, and the path still counts as healthy."""
    disk = s.disk
    return disk.ticket is not None and now >= disk.began + overdue_after_ms(s) and not (disk.slow or disk.why)


def next_deadline(s: DiskScope) -> Instant | None:
    """Return when the next beat is due, or when the beat in flight is overdue."""
    if not s.has_disk:
        return None
    return s.disk.beat_at if s.disk.ticket is None else Instant(s.disk.began + overdue_after_ms(s))


def overdue_after_ms(s: DiskScope) -> int:
    """Return the time after which a beat is overdue."""
    config = s.config.disk
    return 0 if config is None else min(LATE_BEATS * config.beat_ms, config.stale_ms)


def speed_up_beats(s: DiskScope, now: Instant) -> None:
    """Beat at once, and quickly for a while."""
    if s.config.disk is not None:
        s.disk.speed_up_beats(now, s.config.disk.stale_ms)


def on_lease_expired(s: DiskScope, fact: LeaseExpired, now: Instant) -> None:
    """Look for a poison request, because the other nodes may go on without this node."""
    if s.lease.ends is not None:
        speed_up_beats(s, now)


def cluster_id(s: DiskScope) -> str:
    """Return the id by which cells and requests name this cluster; '' until the ledger has a final owner."""
    return s.replica.ledger.cluster if s.replica.ledger.owned else ""


def _build_own_cell(s: DiskScope, now: Instant) -> Cell:
    disk = s.disk
    return Cell(
        node=s.me,
        life=disk.life,
        sequence=disk.sequence,
        boot=s.config.boot,
        incarnation=s.config.incarnation,
        cluster=cluster_id(s),
        ring=s.group.ring,
        quorate=s.quorate,
        leased=s.lease.is_valid(now),
        running=s.instances.running if s.config.vms.hypervisor else 0,
        watchdog_ms=0 if s.watchdog.declared_off else s.guard.reset_ms or s.watchdog.timeout_ms,
        promised=disk.promise.token,
        answered=disk.promise.token if disk.promise.kept else "",
        claim=s.arbiter.claim,
        proven=tuple(node for node in sorted(s.replica.ledger.proofs) if s.replica.ledger.proof_about(node) is not None),
    )


def _request_cells_to_write(s: DiskScope) -> tuple[Mail, ...]:
    """Return the request cells that the master must write: a late write of a former master may have replaced its requests."""
    disk = s.disk
    if disk.requests is None:
        return ()
    missing = [mail for node, mail in disk.requests.items() if node in disk.ranks and disk.mail.get(node) != mail]
    withdrawn = [Mail(node) for node in disk.mail if node in s.group.peers]
    return tuple(sorted([*missing, *withdrawn], key=lambda mail: mail.node))


def on_beat_finished(s: DiskScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Take in the result of a beat."""
    disk = s.disk
    reading = outcome.disk
    disk.ticket = None
    if outcome.result is not Result.DONE or reading is None:
        _record_failure(s, outcome.why or outcome.result.value)
    elif _is_foreign_disk(s, reading):
        disk.life = 0  # only read from now on
        _record_failure(s, "the disk belongs to another cluster")
    else:
        _record_reading(s, reading, now)
        _verify_own_cell(s, now)
    return True


def repeats_last_beat(s: DiskScope, outcome: Outcome) -> bool:
    """Return whether a beat has found what the last one found: the members' cells, changed only in their sequences."""
    disk = s.disk
    reading = outcome.disk
    if outcome.result is not Result.DONE or reading is None or disk.why or disk.slow or disk.read_at is None:
        return False
    if reading.mail or disk.mail or reading.unreadable or disk.unreadable or disk.writing not in reading.cells:
        return False
    if not {cell.node for cell in reading.cells} == disk.cells.keys() == s.group.peers.keys():
        return False
    return all(replace(cell, sequence=disk.cells[cell.node].sequence) == disk.cells[cell.node] for cell in reading.cells)


def _is_foreign_disk(s: DiskScope, reading: Reading) -> bool:
    """Return True if the cells of the other nodes all name another cluster."""
    named = {cell.cluster for cell in reading.cells if cell.node != s.me}
    return bool(cluster_id(s) and named) and named.isdisjoint(("", cluster_id(s)))


def _record_reading(s: DiskScope, reading: Reading, now: Instant) -> None:
    disk = s.disk
    ours = cluster_id(s)
    cells = {cell.node: cell for cell in reading.cells if cell.node == s.me or not ours or cell.cluster in ("", ours)}
    if disk.why or (now >= disk.began + overdue_after_ms(s) and disk.took_ms < overdue_after_ms(s)):
        disk.back_at = now
    disk.before, disk.cells = disk.cells, cells
    disk.unreadable = (*reading.unreadable, *(cell.node for cell in reading.cells if cell.node not in cells))
    disk.mail = {mail.node: mail for mail in reading.mail}
    disk.file = reading.file
    for node, cell in cells.items():
        if cell.rank > disk.ranks.setdefault(node, cell.rank) or _moves_after_reformat(disk.before.get(node), cell):
            disk.ranks[node] = cell.rank
            disk.moved[node] = now
    _record_takeover_signs(s, now)


def _record_takeover_signs(s: DiskScope, now: Instant) -> None:
    """Record whether other nodes may have taken the VMs of this node, if it has no lease (core/vms/abandonment)."""
    disk = s.disk
    if s.lease.is_valid(now):
        disk.written_off = False
        return
    ledgers = [cell.proven for cell in _fresh_peer_cells(s, now) if cell.leased and cell.proven is not None]
    disk.written_off = any(s.me in proven for proven in ledgers)
    if ledgers or _is_other_quorum_ruled_out(s, now):
        disk.spared_at = disk.began
    if not any(cell.leased for cell in _fresh_peer_cells(s, now)):
        disk.alone_at = disk.began


def _fresh_peer_cells(s: DiskScope, now: Instant) -> list[Cell]:
    """Return the cells of the other nodes that have just moved."""
    return [cell for node, cell in s.disk.cells.items() if node != s.me and is_cell_fresh(s, node, now)]


def is_cell_fresh(s: DiskScope, node: NodeId, now: Instant) -> bool:
    """Return True if the cell of a node has moved within the last few beats."""
    return node in s.disk.moved and now < s.disk.moved[node] + overdue_after_ms(s)


def _moves_after_reformat(before: Cell | None, cell: Cell) -> bool:
    """Return True if a cell moves although its rank is low. After a new format, the lives begin at 1 again."""
    return before is not None and before.incarnation == cell.incarnation and before.rank < cell.rank


def _is_other_quorum_ruled_out(s: DiskScope, now: Instant) -> bool:
    """Return True if too many nodes say that they have no lease for the rest to be a quorum."""
    idle = {s.me} | {cell.node for cell in _fresh_peer_cells(s, now) if not cell.leased}
    rest = {node for whole in s.quorum.wholes for node in whole.nodes} - idle
    return not s.quorum.is_in_sync_majority(rest, max(s.quorum.offered, s.local_file.cluster.device))


def _verify_own_cell(s: DiskScope, now: Instant) -> None:
    """Check that this node's cell came back as written. Otherwise begin a life that is later than the cell in the slot."""
    disk = s.disk
    own = s.disk.cells.get(s.me)
    if disk.writing is not None and own == disk.writing:
        disk.read_at = disk.began
        disk.took_ms = now - disk.began
        # half, so that a beat near the limit does not flap
        if disk.why or (disk.slow and disk.took_ms < overdue_after_ms(s) // 2):
            if disk.is_loss_logged or disk.slow:
                s.out.log(NoteCode.DISK_BACK)
            disk.why = ""
            disk.slow = False
            disk.is_loss_logged = False
        return
    if disk.writing is not None:
        _record_failure(s, "this node's cell is not as it was written")
    else:
        disk.beat_at = now
    if not disk.life:
        if own is not None:
            disk.promise.inherit(own.promised)
        else:
            disk.promise.inherit(UNKNOWN if s.me in disk.unreadable else "")
        s.arbiter.inherit_claim(own.claim if own is not None else None)
    later = 1 if own is None else own.life + (own.incarnation != s.config.incarnation)
    if later > disk.life:
        disk.life = later
        disk.sequence = 0


def _record_failure(s: DiskScope, why: str) -> None:
    """Record a failed beat. A node that has just joined may not write before it has the ledger, which is no fault to log."""
    disk = s.disk
    awaits_ledger = s.replica.blank and disk.writing is not None and not disk.writing.cluster
    if not (disk.is_loss_logged or awaits_ledger):
        s.out.log(NoteCode.DISK_LOST, why=why)
        disk.is_loss_logged = True
    disk.why = why
    disk.slow = False


def is_node_beating(s: DiskScope, node: NodeId, now: Instant) -> bool:
    """Return True if this node has seen the cell of `node` move within `stale_ms`, by its own clock."""
    at = s.disk.moved.get(node)
    return s.config.disk is not None and at is not None and now < at + s.config.disk.stale_ms


def may_have_promised(s: DiskScope) -> bool:
    """Return True if this node has promised in its current absence to run nothing, or cannot know that yet.

    Another node may then have gone on alone. The absence ends when the node is admitted to a view with a committed ledger.
    """
    return s.config.disk is not None and (bool(s.disk.promise.token) or not (s.disk.life or s.disk.promise.admitted))
