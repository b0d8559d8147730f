"""Stores the log entries that explain a possible reset of this node, and logs them after a reboot
(effects/store/last_words)."""

from collections import deque
from datetime import UTC, datetime

from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.reasons import Reason
from corolistener.daemon.process.log import Log
from corolistener.effects.store.last_words import WordsFile, read_last_words
from corolistener.effects.store.record import CLUSTER_STATE, LAST_WORDS, LOSS, Record
from corolistener.logs.line import format_code_and_fields

DANGERS = (NoteCode.LEASE_ENDED.value, NoteCode.STARVING.value, NoteCode.BROKEN.value)
"""Log codes after which the node may be fenced or reset, from least to most informative. If several occur, the most informative
code is stored as the reason."""
LINES = 8
LINE_MOST = 300
RECENT_MS = 60_000
"""When the reason for a possible reset is stored, the warnings of the preceding RECENT_MS milliseconds are stored too, because
they may show the cause."""


class LastWords:
    """Stores the reason for a possible reset of this node in the state directory.

    `boot` is the id of the current boot. The constructor blocks on disk I/O.
    """

    def __init__(self, directory: str, boot: str, log: Log) -> None:
        self._boot = boot
        self._log = log
        self._found = read_last_words(directory)
        self._file = WordsFile(directory, lambda why: log.say("last-words-not-written", why=why))
        self._danger: Record | None = None
        self._warnings: deque[Record] = deque(maxlen=LINES)
        self._incident = ""

    def log_stored_reason(self) -> None:
        """Log the reset reason that was stored before the last reboot, and then delete the stored reason.

        A reason from the current boot stays on disk, because the reset can still happen.
        """
        if self._found and self._found.get("boot") != self._boot:
            self._log.say("last-words", **{name: self._found.get(name, "") for name in ("at", "why", "warnings", "incident")})
            self.clear_stored_reason()

    def clear_stored_reason(self) -> None:
        """Delete the stored reset reason, because the node is no longer at risk of a reset."""
        if self._danger is not None or self._found:
            self._danger = None
            self._found = {}
            self._file.write_in_background({})

    def on_log_record(self, record: Record) -> None:
        """Examine a log entry, and update the stored reset reason if necessary. Thread-safe, and never blocks."""
        code = record.code
        danger = self._danger
        if code in (LOSS, CLUSTER_STATE):
            self._incident = dict(record.fields)["incident" if code == LOSS else "epoch"]
        elif code in DANGERS and ("reason", Reason.LEAVING.value) not in record.fields:
            self._danger = max(record, danger or record, key=lambda each: DANGERS.index(each.code))
            self._warnings.append(record)
        elif record.severity not in ("DEBUG", "INFO") and not code.startswith(LAST_WORDS):
            if self._warnings and self._warnings[-1][1:] == record[1:]:
                # Keep only the latest of repeated warnings, so that retries do not push the original cause out of the buffer.
                self._warnings[-1] = record
                return
            self._warnings.append(record)
        else:
            if _ends_danger(record, danger):
                self.clear_stored_reason()
            return
        if (danger := self._danger) is not None:
            self._store_reason(danger)

    def close(self, limit_s: float) -> None:
        """Wait at most `limit_s` seconds until the file is written."""
        self._file.close(limit_s)

    def _store_reason(self, danger: Record) -> None:
        since = danger.moment.boot_ms - RECENT_MS
        warnings = [each for each in tuple(self._warnings) if each is not danger and each.moment.boot_ms >= since]
        why, *lines = (format_code_and_fields(each.code, each.fields)[:LINE_MOST] for each in (danger, *warnings))
        at = datetime.fromtimestamp(danger.moment.wall, UTC).isoformat(timespec="seconds")
        self._file.write_in_background(
            {"boot": self._boot, "at": at, "why": why, "warnings": "\n".join(lines), "incident": self._incident}
        )


def _ends_danger(record: Record, danger: Record | None) -> bool:
    """Return whether the log entry ends the risk of a reset: the node has left gracefully, or has gained a lease."""
    if record.code == "stopped":
        return ("kept", "False") in record.fields and (danger is None or danger.code == DANGERS[0])
    return record.code == NoteCode.LEASE_GAINED.value
