"""The files of the hold in the run directory: the daemon's permit, and the keeper's report.

A file has two slots with the same line: a checksum, the boot's id, and JSON. The writer overwrites the first slot and then the
second, which needs no free space. If the first slot is torn, that write has not returned, so the second is still in force.

A keeper outlives an update. So a key never changes its name or meaning, and a reader ignores the keys that it does not know.
A key that a later release adds must be optional.
"""

import binascii
import contextlib
import json
import os
from functools import lru_cache
from typing import Any, NamedTuple

from corolistener.core.model.hold.drift import Drift
from corolistener.core.model.hold.records import NO_REPORT, Drifts, HoldReport, Permit, Sighting, Voters
from corolistener.core.model.quorum import Whole
from corolistener.effects.keeper import files
from corolistener.ids import Instant, NodeId

FOLDER = "hold"
"""A folder of its own, because every write in the run directory itself wakes the keeper's main thread."""
PERMIT = f"{FOLDER}/permit"
REPORT = f"{FOLDER}/report"
BEATING = f"{FOLDER}/beating"
"""Locked by the one keeper that beats for this node."""
FED = f"{FOLDER}/fed"
"""The time at which a keeper last fed the watchdog, for `files.read_number`."""
FEEDING = f"{FOLDER}/feeding"
LAST_RESET = f"{FOLDER}/last-reset"
STATE = f"{FOLDER}/state"
"""The path of the state directory."""
DRIFTS = "drifts.json"
"""In the state directory: `HoldReport.drifts`, for the next boot."""
SLOT_BYTES = 16384
SET_TAGS_MOST = 256
"""The room for each set of a drift, which all nodes share. A report that exceeds its slot would end the hold."""
READS_MOST = 5
"""Both slots look torn only if the reader overlaps both writes. After this number of reads, the file counts as damaged."""
UNREADABLE = (ValueError, KeyError, TypeError, OverflowError)


class Feeding(NamedTuple):
    """The daemon's last feed of the watchdog. It only serves to announce and explain a reset.

    - `timeout_ms`: 0 if no watchdog is armed. `rounds`: how often its timer may run out in that time.
    - `starves`: why the daemon did not feed it at `starves_at`, or ''. `state`: the state directory.
    """

    fed_at: int
    timeout_ms: int
    rounds: int
    state: str
    starves: str = ""
    starves_at: int = 0


class Reset(NamedTuple):
    """A reset by the watchdog, with the fields of `answers.status.LastReset`."""

    at: str
    why: str


def write_permit(run: str, permit: Permit) -> None:
    """Write the daemon's permit. Raises OSError."""
    fields = {
        "wholes": [{"votes": whole.votes, "device": whole.device} for whole in permit.voters.wholes],
        "without": [sorted(nodes) for nodes in permit.voters.without],
        "lease_ms": permit.lease_ms,
        "beat_ms": permit.beat_ms,
        "granted": permit.granted,
        "leased_until": permit.leased_until,
        "most_ms": permit.most_ms,
        "serves_until": permit.serves_until,
        "watchdog_ms": permit.watchdog_ms,
    }
    _write_both_slots(run, PERMIT, fields)


def read_permit(run: str) -> Permit | None:
    """Return the permit; None if there is none of this boot, or if a daemon without holds has taken this node over."""
    permit = _parse_permit(_read_intact_slot(run, PERMIT))
    return None if permit is None or has_old_daemon_taken_over(run) else permit


def remove_permit(run: str) -> None:
    """Remove a permit of this boot. Raises OSError if it stays."""
    if _read_intact_slot(run, PERMIT):
        with contextlib.suppress(FileNotFoundError):
            os.unlink(f"{run}/{PERMIT}")


def has_old_daemon_taken_over(run: str) -> bool:
    """Return whether held.json is from a daemon without holds. Such a daemon changes the votes, and leaves the permit alone."""
    held = files.read_content(run, files.HELD)
    if b'"permits":' in held or not held.endswith(b"}"):
        return False
    return held == files.read_content(run, files.HELD)  # otherwise the read was torn


def remove_doubtful_permit(run: str) -> None:
    """For a process that starts: remove the permit if a daemon without holds may have run after it. Raises OSError.

    A daemon that has left has removed held.json. Only a recent beat shows that a keeper was watching meanwhile. The permit
    must stay then, even without a hold here, because the keeper confirms the holds of other nodes.
    """
    report = read_report(run)
    watched_until = max(report.until, report.heard_upto + report.lease_ms)
    unwatched = not files.read_content(run, files.HELD) and files.now_ms() >= watched_until
    if unwatched or has_old_daemon_taken_over(run):
        remove_permit(run)


def write_report(run: str, report: HoldReport) -> None:
    """Write the keeper's report. Raises OSError."""
    fields = {
        "until": report.until,
        "lease_ms": report.lease_ms,
        "leased_until": report.leased_until,
        "serves_until": report.serves_until,
        "ring": report.ring,
        "heard_from": report.heard_from,
        "heard_upto": report.heard_upto,
        "barred": False,  # 0.8.0 discards a report without this key, and ties a held host's VMs without `has_drift`
        "sightings": [
            {"node": each.node, "after": each.after, "before": each.before, "has_drift": True} for each in report.sightings
        ],
        "drifts": _drifts_to_json(report.drifts),
    }
    _write_both_slots(run, REPORT, fields)


def read_report(run: str) -> HoldReport:
    """Return the last report of a keeper of this boot, or NO_REPORT."""
    return _parse_report(_read_intact_slot(run, REPORT))


def is_report_unreadable(run: str) -> bool:
    """Return whether the keeper has written a report that lacks a key, because that keeper is too old."""
    return bool(_read_intact_slot(run, REPORT)) and read_report(run) is NO_REPORT


def store_drifts(run: str, drifts: Drifts) -> None:
    """Keep the drifts for the next boot, if a daemon has named the state directory. Raises OSError."""
    state = json.loads(_read_intact_slot(run, STATE) or b"null")
    if state is None or drifts == _read_stored_drifts(state):
        return
    with open(f"{state}/{DRIFTS}.new", "wb") as file:
        file.write(json.dumps(_drifts_to_json(drifts)).encode())
        file.flush()
        os.fsync(file)
    os.replace(file.name, f"{state}/{DRIFTS}")
    files.sync_directory(state)


def restore_stored_drifts(run: str, state: str) -> None:
    """For a daemon, before its first permit: begin the report of this boot with the stored drifts. Raises OSError."""
    drifts = _read_stored_drifts(state)
    if drifts and not _read_intact_slot(run, REPORT):
        write_report(run, HoldReport(drifts=drifts))
    _write_both_slots(run, STATE, state)


def _read_stored_drifts(state: str) -> Drifts:
    try:
        return _parse_drifts(json.loads(files.read_content(state, DRIFTS)))
    except UNREADABLE:
        return ()


def _drifts_to_json(drifts: Drifts) -> list[object]:
    bounded = ((node, drift.limited_to(SET_TAGS_MOST // len(drifts))) for node, drift in drifts)
    return [[node, sorted(each.changed), sorted(each.astray), sorted(each.stopped), each.unknown] for node, each in bounded]


def _parse_drifts(fields: Any) -> Drifts:
    return tuple(
        (NodeId(int(node)), Drift(_parse_tags(changed), _parse_tags(astray), _parse_tags(stopped), unknown is True))
        for node, changed, astray, stopped, unknown, *_later in fields
    )


def _parse_tags(values: Any) -> frozenset[int]:
    return frozenset(map(int, values))


def write_feeding(run: str, feeding: Feeding) -> None:
    """Record the daemon's last feed of the watchdog. Raises OSError."""
    _write_both_slots(run, FEEDING, feeding._asdict())


def read_feeding(run: str) -> Feeding | None:
    """Return the daemon's last feed; None if there is none of this boot, or if a daemon without holds has taken over."""
    try:
        fields = json.loads(_read_intact_slot(run, FEEDING))
        feeding = Feeding(*(fields[name] for name in Feeding._fields))
    except UNREADABLE:
        return None
    return None if has_old_daemon_taken_over(run) else feeding


def write_last_reset(run: str, reset: Reset) -> None:
    """Record the reset that has ended the last boot. Raises OSError."""
    _write_both_slots(run, LAST_RESET, reset._asdict())


def read_last_reset(run: str) -> Reset | None:
    """Return the reset that a daemon of this boot has logged."""
    try:
        fields = json.loads(_read_intact_slot(run, LAST_RESET))
        return Reset(fields["at"], fields["why"])
    except UNREADABLE:
        return None


def make_folder(run: str) -> None:
    """Create FOLDER unless it exists. Raises OSError, also if the run directory is gone."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(f"{run}/{FOLDER}", 0o700)


@lru_cache(maxsize=1)
def _parse_permit(text: bytes) -> Permit | None:
    try:
        fields = json.loads(text)
        without = tuple(frozenset(NodeId(int(node)) for node in nodes) for nodes in fields["without"])
        return Permit(
            voters=Voters(tuple(map(_parse_whole, fields["wholes"])), without),
            lease_ms=int(fields["lease_ms"]),
            beat_ms=int(fields["beat_ms"]),
            granted=fields["granted"] is True,
            leased_until=_parse_instant(fields["leased_until"]),
            most_ms=None if fields["most_ms"] is None else int(fields["most_ms"]),
            serves_until=None if fields["serves_until"] is None else _parse_instant(fields["serves_until"]),
            watchdog_ms=int(fields["watchdog_ms"]),
        )
    except UNREADABLE:
        return None


def _parse_whole(fields: dict[str, Any]) -> Whole:
    return Whole.from_votes({NodeId(int(node)): int(votes) for node, votes in fields["votes"]}, int(fields["device"]))


@lru_cache(maxsize=1)
def _parse_report(text: bytes) -> HoldReport:
    try:
        fields = json.loads(text)
        return HoldReport(
            until=_parse_instant(fields["until"]),
            lease_ms=int(fields["lease_ms"]),
            leased_until=_parse_instant(fields["leased_until"]),
            serves_until=_parse_instant(fields["serves_until"]),
            ring=int(fields["ring"]),
            heard_from=_parse_instant(fields["heard_from"]),
            heard_upto=_parse_instant(fields["heard_upto"]),
            sightings=tuple(map(_parse_sighting, fields["sightings"])),
            drifts=_parse_drifts(fields["drifts"]),
        )
    except UNREADABLE:
        return NO_REPORT


def _parse_sighting(fields: dict[str, Any]) -> Sighting:
    return Sighting(
        NodeId(int(fields["node"])),
        _parse_instant(fields["after"]),
        _parse_instant(fields["before"]),
    )


def _parse_instant(value: Any) -> Instant:
    return Instant(int(value))


def _write_both_slots(run: str, name: str, fields: object) -> None:
    text = json.dumps(fields, separators=(",", ":")).encode()
    line = b"%08x %s %s\n" % (binascii.crc32(text), files.BOOT, text)
    if len(line) > SLOT_BYTES:
        raise OSError(0, f"{len(line)} bytes are too many")
    make_folder(run)
    descriptor = os.open(f"{run}/{name}", os.O_RDWR | os.O_CREAT | files.FLAGS, 0o600)
    try:
        if os.fstat(descriptor).st_size < 2 * SLOT_BYTES:
            os.posix_fallocate(descriptor, 0, 2 * SLOT_BYTES)
        for offset in (0, SLOT_BYTES):
            if os.pwrite(descriptor, line, offset) < len(line):
                raise OSError(0, "the write was cut short")
    finally:
        os.close(descriptor)


def _read_intact_slot(run: str, name: str) -> bytes:
    """Return the JSON of the first slot that is whole; b'' if the file is missing, damaged or from an earlier boot."""
    for _ in range(READS_MOST):
        content = files.read_content(run, name)
        if not content:
            break
        for offset in (0, SLOT_BYTES):
            checksum, _space, rest = content[offset : content.find(b"\n", offset)].partition(b" ")
            boot, _space, text = rest.partition(b" ")
            if checksum == b"%08x" % binascii.crc32(text):
                return text if boot == files.BOOT else b""
    return b""
