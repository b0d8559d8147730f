"""Writes log entries as lines: time, level, code, key=value.

The time is the time of the event that caused the entry, not the time of writing. A separate thread writes the lines, so the
daemon is not delayed if the disk is full or hangs. Lines may be lost in that case.

Lines for systemd's journal omit the time and the level, which the journal records itself. To help human readers, these lines
include node names and the meaning of the code.
"""

import contextlib
import errno
import logging
import logging.handlers
import os
import queue
import sys
import time
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from io import TextIOWrapper
from pathlib import Path
from typing import NamedTuple

from corolistener.core.model.config import NodeEntry
from corolistener.core.protocol.log_codes import Note
from corolistener.daemon.process.clock import now
from corolistener.effects.state import directories
from corolistener.effects.store.record import Moment, Record
from corolistener.host import trust
from corolistener.logs.catalogue import CATALOGUE, HISTORY, severity_of
from corolistener.logs.line import format_code_and_fields, mentioned_nodes, node_id_fields
from corolistener.wire import redact

MOST_WAITING = 10_000
STDERR = 2
PRIORITIES = {logging.DEBUG: 7, logging.INFO: 6, logging.WARNING: 4, logging.ERROR: 3, logging.CRITICAL: 2}
"""The journal's priority for each severity (sd-daemon(3))."""


class _Line(NamedTuple):
    code: str
    fields: tuple[tuple[str, str], ...]

    def __str__(self) -> str:
        return format_code_and_fields(self.code, self.fields)


class _Format(logging.Formatter):
    def formatTime(self, record: logging.LogRecord, datefmt: str | None = None) -> str:
        return datetime.fromtimestamp(record.created, UTC).isoformat(timespec="microseconds")


class _ForJournal(logging.Formatter):
    """Formats log lines for systemd's journal. `nodes` returns the nodes whose names are known."""

    def __init__(self, nodes: Callable[[], Iterable[NodeEntry]]) -> None:
        super().__init__()
        self._nodes = nodes

    def format(self, record: logging.LogRecord) -> str:
        line = record.msg
        names = {str(entry.id): entry.name for entry in self._nodes() if entry.name}
        assert isinstance(line, _Line)
        of_nodes = node_id_fields(line.code)
        fields = tuple((name, _add_node_names(value, names) if name in of_nodes else value) for name, value in line.fields)
        meaning = f": {CATALOGUE[line.code].meaning}" if line.code in CATALOGUE else ""
        return with_journal_priority(record.levelno, format_code_and_fields(line.code, fields) + meaning)


def _add_node_names(ids: str, names: dict[str, str]) -> str:
    return ",".join(f"{node}({names[node]})" if node in names else node for node in ids.split(","))


def with_journal_priority(severity: int, text: str) -> str:
    """Return a line for stderr, prefixed with its journal priority. `severity` is a level of `logging`."""
    return f"<{PRIORITIES[severity]}>{text}"


def is_journal_stream(descriptor: int) -> bool:
    """Return whether systemd has connected this file descriptor with its journal (systemd.exec(5), JOURNAL_STREAM)."""
    try:
        look = os.fstat(descriptor)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{look.st_dev}:{look.st_ino}"


class Log:
    """The daemon's log. Each line goes to a log file, and through standard error to systemd's journal.

    - `stamp`: the timestamp of the event being handled. If None, lines get the current time.
    - `nodes`: returns the nodes whose names are shown in the journal.
    - `keep`: is called with each entry for the event store.
    - `shows`: returns whether a line with the given code and severity is written to the file and the journal.
    """

    def __init__(self, path: str) -> None:
        """Open the log file `path`. If that fails, log the reason, and write only to standard error."""
        self.stamp: Moment | None = None
        self.keep: Callable[[Record], None] = lambda record: None
        self.shows: Callable[[str, int], bool] = lambda code, severity: severity > logging.DEBUG
        self.nodes: Callable[[], Iterable[NodeEntry]] = tuple
        self.path = path
        self._logger = logging.Logger("corolistener", logging.INFO)
        waiting: queue.Queue[logging.LogRecord] = queue.Queue(MOST_WAITING)
        self._logger.addHandler(_Handing(waiting))
        form = _Format("%(asctime)s %(levelname)s %(message)s")
        for_people = is_journal_stream(STDERR)
        if for_people and isinstance(sys.stderr, TextIOWrapper):
            # The journal treats a line that is not UTF-8 as binary data, and does not show it.
            sys.stderr.reconfigure(encoding="utf-8", errors="backslashreplace")
        console = logging.StreamHandler(sys.stderr)
        console.setFormatter(_ForJournal(lambda: self.nodes()) if for_people else form)
        handlers: list[logging.Handler] = [console]
        problem = ""
        self._file: logging.handlers.WatchedFileHandler | None = None
        try:
            Path(path).parent.mkdir(parents=True, exist_ok=True)
            self._file = _File(path, encoding="utf-8", errors="backslashreplace")
            self._file.setFormatter(form)
            handlers.append(self._file)
        except OSError as error:
            problem = error.strerror or str(error)
        logging.raiseExceptions = False
        self._listener = logging.handlers.QueueListener(waiting, *handlers)
        self._listener.start()
        if problem:
            self.say("log", path=path, why=problem)

    def write_note(self, note: Note) -> None:
        self.write(note.code.value, note.fields)

    def say(self, code: str, **fields: object) -> None:
        """Log a line that does not come from the core. `code` is a code of the catalogue."""
        self.write(code, tuple((name.rstrip("_"), str(value)) for name, value in fields.items()))

    def write(self, code: str, fields: tuple[tuple[str, str], ...], moment: Moment | None = None) -> None:
        """Log a line. The event store gets the line first, so that the store misses no logged line if the daemon is killed."""
        severity = severity_of(code)
        moment = moment or self.stamp or Moment(time.time(), now())
        fields = tuple((name, redact.mask_url_passwords(value)) for name, value in fields)
        if severity > logging.DEBUG or code in HISTORY:
            self.keep(Record(moment, logging.getLevelName(severity), code, fields, mentioned_nodes(code, fields)))
        if self.shows(code, severity):
            record = self._logger.makeRecord("corolistener", severity, "", 0, _Line(code, fields), (), None)
            record.created = moment.wall
            self._logger.handle(record)

    def reopen(self) -> None:
        """Open the log file again after logrotate has moved it. Blocks, so call it in a thread."""
        if self._file is not None:
            with self._file.lock or contextlib.nullcontext(), contextlib.suppress(OSError):
                self._file.reopenIfNeeded()

    def close(self) -> None:
        self._listener.stop()


class _File(logging.handlers.WatchedFileHandler):
    """Writes the log file. Refuses to open the path if it is a link, a pipe or a file owned by another user."""

    def emit(self, record: logging.LogRecord) -> None:
        """Write a line to the file. I/O errors are ignored to keep the logging thread alive; the line still goes to stderr."""
        with contextlib.suppress(OSError):
            super().emit(record)

    def _open(self) -> TextIOWrapper:
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
        descriptor = os.open(self.baseFilename, flags, 0o640)
        try:
            look = os.fstat(descriptor)
            if (why := directories.why_stat_is_suspicious(look, Path(self.baseFilename))) is not None and not trust.is_dev_null(
                look
            ):
                raise OSError(errno.EPERM, why)
            return TextIOWrapper(open(descriptor, "ab"), self.encoding, self.errors)
        except BaseException:
            os.close(descriptor)
            raise


class _Handing(logging.handlers.QueueHandler):
    """Passes unformatted records to the writing thread. If the queue is full, the line is lost and the daemon does not wait."""

    def prepare(self, record: logging.LogRecord) -> logging.LogRecord:
        return record

    def handleError(self, record: logging.LogRecord) -> None:
        pass
