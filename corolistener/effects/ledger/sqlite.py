"""Stores this node's replica of the ledger in an SQLite file. All calls block, and must come from the same thread.

One table contains rows by kind and key, each with a checksum. The ledger version is also a row, and is updated in the same
transaction as the data. Each `write_ledger` is atomic, even if the power fails.

We use journal_mode WAL with synchronous FULL, so a durable commit needs only one append and one fsync. In SQLite's default
mode, DELETE, a transaction commits by removing the journal, and FULL does not sync that removal. A power loss soon afterwards
can bring the journal back and undo an acknowledged commit. In that mode, only synchronous EXTRA prevents this, and it needs
four times as many syncs. We use locking_mode EXCLUSIVE, so SQLite needs no shared memory, and other readers of the file cannot
block our writes.

A plain file would be rewritten for each change, and a log format of our own would need a recovery that only we have tested.
Rows have checksums, because SQLite does not notice a changed digit. A damaged file counts as the loss of a disk. A newer schema
or an unreadable file stops the start, because all nodes could otherwise lose their ledgers at once.
"""

import contextlib
import errno
import os
import secrets
import shutil
import sqlite3
import stat
import tempfile
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from corolistener.core.model.rows import Version
from corolistener.core.protocol.actions import Record
from corolistener.core.protocol.events import LedgerRecalled
from corolistener.effects.ledger import rollback
from corolistener.effects.ledger.reserve import Reserve
from corolistener.errors import ConfigError, EffectError
from corolistener.host import files
from corolistener.ids import NodeId
from corolistener.wire import rows

NAME = "ledger.sqlite"
COMPANIONS = ("", "-wal", "-shm", "-journal")
"""Suffixes of the files that SQLite uses: the database itself and its companion files."""
APPLICATION = 0x434C4C44
"""SQLite's `application_id` of a ledger file: "CLLD" in ASCII."""
SCHEMA = 1
"""The schema version, stored as SQLite's `user_version`. Newer programs write higher values."""
WAL = "PRAGMA journal_mode = WAL"
WAL_PAGES = 1000
"""SQLite's default for the length of the WAL. On a full disk, each write reuses the blocks of the one before instead."""
TABLE = """CREATE TABLE ledger (kind TEXT, key TEXT, row TEXT, sum INTEGER, PRIMARY KEY (kind, key)) WITHOUT ROWID"""
BESIDE = "CREATE TABLE IF NOT EXISTS beside (name TEXT PRIMARY KEY, row TEXT, sum INTEGER) WITHOUT ROWID"
"""A table for metadata: the file's identity (`marks`), and the ledger versions that other nodes have reported (`heard`). Older
corolistener versions ignore this table."""
LOCK_S = 2.0
"""How long to wait for an earlier process that still has the file locked."""
DAMAGES = {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_FORMAT, sqlite3.SQLITE_ERROR}
"""SQLite errors that indicate a damaged file. SQLITE_ERROR is included, because a missing table causes that error."""
T = TypeVar("T")


class Damaged(Exception):
    """The file does not contain a ledger, or the ledger is corrupt."""


class Unknown(Exception):
    """The file is intact, but has a row that this version cannot read."""


class LedgerFile:
    """The ledger in `directory`/ledger.sqlite. The file is opened on first use, and reopened after a failure.

    - `aside`: (path, reason) for each damaged or foreign file that was set aside. The caller clears this list.
    - `place`: the path of the original file, if this object reads a temporary copy.
    """

    def __init__(self, directory: Path, place: Path | None = None) -> None:
        self.directory = directory
        self.path = directory / NAME
        self._marked = place or self.path
        self._counter = rollback.Counter(self._marked.parent.with_name(f"{self._marked.parent.name}.mark"))
        self._reserve = Reserve(self.path)
        self._serial = ""
        self._marks = rollback.Marks()
        self.aside: list[tuple[Path, str]] = []
        self._db: sqlite3.Connection | None = None
        self._place = (0, 0)
        self._version = Version()

    def load_ledger(self) -> LedgerRecalled:
        """Read the ledger. Returns an empty ledger if there is no file, or if the file was damaged and has been set aside.

        A node that has lost its replica gets the ledger from the other nodes. That is safe as long as a majority of the
        cluster, not counting this node, still has the committed changes. Losing a replica counts as one failure, like the loss
        of a disk.

        Raises ConfigError for a newer schema or an unknown row. Raises EffectError if reading fails and the file may exist, for
        example if another process has locked it or the disk does not respond. Starting with an empty ledger in that case could
        discard valid data.
        """
        try:
            return self._run_or_close_on_error("recall", self._read_ledger)
        except EffectError:
            if self._is_certainly_absent():
                return LedgerRecalled()  # the directory cannot be written; each write will report that
            raise

    def _read_ledger(self) -> LedgerRecalled:
        if os.path.exists(self.path) and not os.access(self.directory, os.W_OK):
            return self._read_ledger_from_copy()
        db = self._ensure_open()
        self._version, content = rows.assemble_ledger(_read_rows(db))
        found, heard = _read_metadata_table(db)
        self._serial = found.serial
        doubt = ""
        if self._version != Version():
            doubt = rollback.describe_mark_mismatch(found, self._marks) if found.file else ""
            doubt = doubt or self._counter.describe_mismatch(self._version, found.serial)
        return LedgerRecalled(self._version, content, heard, doubt)

    def _read_ledger_from_copy(self) -> LedgerRecalled:
        """Read the ledger from a temporary copy, because SQLite cannot read a WAL file without write access.

        The database is closed first, because the copy operation closes a descriptor of the file, which drops SQLite's locks.
        """
        self.close()
        with tempfile.TemporaryDirectory() as scratch:
            for companion in COMPANIONS:
                with contextlib.suppress(FileNotFoundError):
                    shutil.copyfile(f"{self.path}{companion}", f"{scratch}/{NAME}{companion}")
            copy = LedgerFile(Path(scratch), self.path)
            recalled = copy.load_ledger()
            copy.close()
        if copy.aside:
            raise EffectError("recall", f"{self.path}: {copy.aside[0][1]}, and it cannot be put aside")
        self._version = recalled.version
        self._serial = copy._serial
        return recalled

    def _is_certainly_absent(self) -> bool:
        """Return True only if the file definitely does not exist."""
        try:
            os.lstat(self.path)
        except (FileNotFoundError, NotADirectoryError):
            return True
        except OSError:
            pass
        return False

    def write_ledger(self, action: Record) -> None:
        """Write a change, or the whole ledger, to the disk. If this raises EffectError, the file is unchanged.

        An incremental change is rejected unless the file contains the preceding ledger version. On a full disk, the write
        is repeated with room from the reserve.
        """
        while True:
            try:
                self._run_or_close_on_error("Record", lambda: self._write_transaction(action))
            except ConfigError as error:
                raise EffectError("Record", str(error)) from None
            except EffectError as error:
                if not (_is_disk_full(error.__cause__) and self._reserve.free_one_step()):
                    raise
            else:
                self._reserve.refill()
                return

    def _write_transaction(self, action: Record) -> None:
        db = self._ensure_open()
        db.execute(f"PRAGMA wal_autocheckpoint = {1 if self._reserve.in_use else WAL_PAGES}").fetchall()
        self._back_up_foreign_ledger(db, action)
        db.execute("BEGIN IMMEDIATE")
        found = _read_version(db)
        if not action.whole and found != self._version:
            raise EffectError(
                "Record", f"{self.path} has version {found}, not {self._version}: the whole ledger must be rewritten"
            )
        if action.whole:
            db.execute("DELETE FROM ledger")
        _rename_first_kinds(db)
        db.executemany("DELETE FROM ledger WHERE kind = ? AND key = ?", rows.keys_to_delete(action.rows))
        changed = [rows.encode(row) for row in (*rows.rows_to_write(action.rows), action.version)]
        db.executemany("INSERT OR REPLACE INTO ledger VALUES (?, ?, ?, ?)", [(*row, _row_checksum(*row)) for row in changed])
        self._write_metadata_table(db, action)
        db.execute("COMMIT")
        if not self._is_still_at_its_path():
            raise EffectError("Record", f"{self.path} was moved or removed while it was in use")
        self._version = action.version
        self._counter.write(action.version, self._serial)

    def _back_up_foreign_ledger(self, db: sqlite3.Connection, action: Record) -> None:
        """Keep a copy of another cluster's ledger before it is replaced, because an administrator may need it."""
        found = db.execute("SELECT key, row FROM ledger WHERE kind = 'owner'").fetchone() if action.whole else None
        owner = rows.decode("owner", *found) if found is not None else None
        if isinstance(owner, rows.Owner) and owner.owned and owner.cluster != action.rows.cluster:
            copy = self._unused_sibling_path("other-cluster")
            db.execute("VACUUM INTO ?", (str(copy),))
            self.aside.append((copy, "it belongs to another cluster"))

    def _unused_sibling_path(self, what: str) -> Path:
        """Return an unused path in the same directory as the ledger file."""
        return next(path for n in range(1, 1 << 30) if not os.path.lexists(path := Path(f"{self.path}.{what}-{n}")))

    def _write_metadata_table(self, db: sqlite3.Connection, action: Record) -> None:
        """Write the metadata table: the ledger versions that other nodes have reported, and the file's identity marks.

        A restored or cloned file no longer matches its marks. The marks are updated only when the whole ledger is written, so
        such a file stays untrusted until the ledger has been fetched from other nodes. A file from an older corolistener has no
        marks, and gets them at the first write.
        """
        db.execute(BESIDE)
        if action.whole or not _read_metadata_table(db)[0].file:
            self._serial = self._serial or secrets.token_hex(8)
            _write_metadata_row(db, "marks", rollback.encode_marks(self._marks._replace(serial=self._serial)))
        _write_metadata_row(db, "heard", rows.HEARD.encode(action.heard).decode())

    def close(self) -> None:
        """Close the file. May be called twice."""
        db, self._db = self._db, None
        if db is not None:
            with contextlib.suppress(sqlite3.Error):
                db.close()

    def _run_or_close_on_error(self, action: str, work: Callable[[], T]) -> T:
        """Run `work` and convert system errors to EffectError.

        After a failure, the file is closed. The next call reopens the file, in case the problem has been fixed.
        """
        try:
            return work()
        except (sqlite3.Error, OSError, EffectError, ConfigError) as error:
            self.close()
            if isinstance(error, EffectError | ConfigError):
                raise
            why = files.describe_error(error, self.path) if isinstance(error, OSError) else f"{self.path}: {error}"
            raise EffectError(action, why) from error

    def _ensure_open(self) -> sqlite3.Connection:
        """Return the open database.

        A damaged or foreign file is set aside first. Raises OSError, sqlite3.Error, EffectError.
        """
        if self._db is None:
            try:
                self._db = self._open_and_validate()
            except (Damaged, UnicodeError, sqlite3.DatabaseError) as error:
                self.close()
                if isinstance(error, sqlite3.DatabaseError) and not _is_damage(error):
                    raise
                self._rename_damaged_files(str(error))
                self._db = self._open_and_validate()
        return self._db

    def _open_and_validate(self) -> sqlite3.Connection:
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not os.access(self.directory, os.W_OK):
            raise OSError(errno.EROFS, "cannot be written", str(self.directory))
        if not os.path.lexists(self.path):
            self._create_empty_file()
        self._place = self._check_owner_and_fix_mode()
        # Read the marks before SQLite locks the file: `read_marks` closes a descriptor, which drops all our locks on the file.
        self._marks = rollback.read_marks(self._marked, "")
        db = self._ensure_connection()
        schema = _read_integer_pragma(db, "user_version")
        application = _read_integer_pragma(db, "application_id")
        if application != APPLICATION or schema < 1:
            raise Damaged("it belongs to another program, or is truncated")
        if schema > SCHEMA:
            why = f"a newer corolistener wrote it (schema {schema}, this one knows {SCHEMA}): upgrade corolistener"
            raise ConfigError(str(self.path), 0, why)
        db.execute(WAL).fetchall()
        try:
            _check_integrity(db)
        except Unknown as error:
            why = f"a newer corolistener wrote it ({error}): upgrade corolistener"
            raise ConfigError(str(self.path), 0, why) from None
        return db

    def _create_empty_file(self) -> None:
        """Create a file with an empty ledger.

        If the creation fails, the file is removed. So a file that exists but lacks the ledger table must be damaged.
        """
        with files.open_descriptor(self.path, os.O_RDWR | os.O_CREAT | os.O_EXCL):
            pass
        try:
            made = f"PRAGMA user_version = {SCHEMA}; PRAGMA application_id = {APPLICATION}; {TABLE}"
            self._ensure_connection().executescript(f"{WAL}; BEGIN; {made}; COMMIT")
            files.sync_directory(self.directory)
            files.sync_directory(self.directory.parent)
            self.close()
        except BaseException:
            self.close()
            for companion in COMPANIONS:
                with contextlib.suppress(OSError):
                    os.unlink(f"{self.path}{companion}")
            raise

    def _ensure_connection(self) -> sqlite3.Connection:
        if self._db is None:
            self._db = db = sqlite3.connect(self.path, timeout=LOCK_S, isolation_level=None, check_same_thread=False)
            # Tolerate invalid UTF-8 here. The checksum test detects a damaged row later.
            db.text_factory = lambda text: text.decode("utf-8", "surrogateescape")
            for pragma in ("locking_mode = EXCLUSIVE", "synchronous = FULL"):
                db.execute(f"PRAGMA {pragma}").fetchall()
        return self._db

    def _check_owner_and_fix_mode(self) -> tuple[int, int]:
        """Set the file's mode to 0600 and return its device and inode.

        Raises Damaged unless the file is a regular file that we own.
        """
        look = os.lstat(self.path)
        if not stat.S_ISREG(look.st_mode) or look.st_uid != os.geteuid():
            raise Damaged("it is not a regular file owned by this user")
        if stat.S_IMODE(look.st_mode) != 0o600:
            os.chmod(self.path, 0o600)
        return look.st_dev, look.st_ino

    def _is_still_at_its_path(self) -> bool:
        """Whether the database and its WAL are still at their paths. The next daemon would not find files that were moved."""
        try:
            look = os.lstat(self.path)
            os.lstat(f"{self.path}-wal")
        except FileNotFoundError:
            return False
        return (look.st_dev, look.st_ino) == self._place

    def _rename_damaged_files(self, why: str) -> None:
        """Rename the database and its companion files instead of deleting them, so that an administrator can inspect them."""
        there = self._unused_sibling_path("damaged")
        for companion in COMPANIONS:
            with contextlib.suppress(FileNotFoundError):
                os.rename(f"{self.path}{companion}", f"{there}{companion}")
        files.sync_directory(self.directory)
        self.aside.append((there, why))


def _check_integrity(db: sqlite3.Connection) -> None:
    """Check the whole file. Raises Damaged if any part is corrupt, and Unknown."""
    told = db.execute("PRAGMA quick_check(1)").fetchone()[0]
    if told != "ok":
        raise Damaged(str(told).splitlines()[0])
    _read_rows(db)
    _read_metadata_table(db)


def _read_rows(db: sqlite3.Connection) -> list[rows.Row]:
    """Return all rows of the ledger. Raises Damaged if a row is corrupt.

    Raises Unknown if a row with a correct checksum cannot be read. Every replica may have that row, so the file must be kept.
    """
    stored = db.execute("SELECT kind, key, row, sum FROM ledger").fetchall()
    for kind, key, text, total in stored:
        if _row_checksum(kind, key, text) != total:
            raise Damaged(f"the row {kind} {key!r} has a wrong checksum")
    try:
        found = [rows.decode(kind, key, text) for kind, key, text, _ in stored]
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise Unknown(str(error)) from error
    if found and not any(isinstance(row, Version) for row in found):
        raise Damaged("it has no version")
    return found


def _rename_first_kinds(db: sqlite3.Connection) -> None:
    """Give the rows of the first release their kinds of today, so that a change can replace or remove them."""
    for first, kind in rows.FIRST_KINDS.items():
        for key, text in db.execute("SELECT key, row FROM ledger WHERE kind = ?", (first,)).fetchall():
            db.execute(
                "UPDATE ledger SET kind = ?, sum = ? WHERE kind = ? AND key = ?",
                (kind, _row_checksum(kind, key, text), first, key),
            )


def _read_metadata_table(db: sqlite3.Connection) -> tuple[rollback.Marks, tuple[tuple[NodeId, Version], ...]]:
    """Return the stored marks and the ledger versions of other nodes. Both are empty in an older file. Raises Damaged."""
    if not db.execute("SELECT 1 FROM sqlite_master WHERE name = 'beside'").fetchall():
        return rollback.Marks(), ()
    found = {}
    for name, text, total in db.execute("SELECT name, row, sum FROM beside"):
        if _row_checksum("beside", name, text) != total:
            raise Damaged(f"the metadata row {name!r} has a wrong checksum")
        found[name] = text
    try:
        heard = rows.HEARD.decode(found.get("heard", "[]"))
        return rollback.decode_marks(found["marks"]) if "marks" in found else rollback.Marks(), heard
    except (ValueError, TypeError, RecursionError) as error:
        raise Damaged(str(error)) from error


def _write_metadata_row(db: sqlite3.Connection, name: str, text: str) -> None:
    db.execute("INSERT OR REPLACE INTO beside VALUES (?, ?, ?)", (name, text, _row_checksum("beside", name, text)))


def _read_version(db: sqlite3.Connection) -> Version:
    found = db.execute("SELECT kind, key, row FROM ledger WHERE kind = 'version'").fetchone()
    version = rows.decode(*found) if found is not None else Version()
    assert isinstance(version, Version)
    return version


def _is_damage(error: sqlite3.DatabaseError) -> bool:
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in DAMAGES


def _is_disk_full(error: BaseException | None) -> bool:
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    return getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_FULL


def _row_checksum(kind: str, key: str, text: str) -> int:
    return zlib.crc32(f"{kind}\0{key}\0{text}".encode())


def _read_integer_pragma(db: sqlite3.Connection, pragma: str) -> int:
    return int(db.execute(f"PRAGMA {pragma}").fetchone()[0])
