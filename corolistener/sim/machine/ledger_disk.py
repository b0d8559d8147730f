"""The ledger on a node's disk. As with SQLite, an interrupted write is stored completely or not at all."""

from collections import deque
from dataclasses import dataclass, field

from corolistener.core.model.rows import Ledger, Rows, Version
from corolistener.core.protocol.actions import Record
from corolistener.core.protocol.events import LedgerRecalled
from corolistener.ids import NodeId, VmName

EVERY = 3
MOST = 30
"""EVERY is the number of writes between two backups of the ledger. MOST is the number of backups that are kept."""


@dataclass(frozen=True, slots=True)
class Backup:
    """A snapshot of the ledger file's content."""

    version: Version
    rows: Rows
    heard: dict[NodeId, Version]


@dataclass(slots=True)
class Memory:
    """The simulated ledger file of one node, including the most recently written version.

    - `full`: True if writes fail.
    - `on_reserve`: True if the disk is full, but the ledger still has its reserve.
    - `abstains`: the note in the run directory, which a boot removes.
    - `heard`: the newest version that each other node had announced at the time of the last write.
    - `doubt`: why the file is not trusted, or ''. Set if the daemon can detect that the file was replaced (see
      effects/ledger/sqlite).
    - `backups`: earlier contents of the file, oldest first.
    - `backed_up`: True if backups are made.
    """

    version: Version = Version()
    ledger: Ledger = field(default_factory=Ledger)
    full: bool = False
    on_reserve: bool = False
    abstains: bool = False
    definitions: dict[tuple[VmName, str], bytes] = field(default_factory=dict)
    heard: dict[NodeId, Version] = field(default_factory=dict)
    doubt: str = ""
    was: Version = Version()
    """The ledger version on this disk before the file was rolled back. Cleared when the whole file is rewritten."""
    backups: deque[Backup] = field(default_factory=lambda: deque(maxlen=MOST))
    backed_up: bool = True
    writes: int = 0

    def write(self, action: Record) -> None:
        if action.whole:
            self.ledger = Ledger()
            self.doubt = ""
            self.was = Version()
        self.ledger.apply_rows(action.rows)
        self.version = action.version
        self.heard = dict(action.heard)
        self.writes += 1
        if self.backed_up and self.writes % EVERY == 0:
            self.backups.append(self.make_backup())

    def make_backup(self) -> Backup:
        """Return a copy of the file's content."""
        return Backup(self.version, self.ledger.all_rows(), dict(self.heard))

    def restore_backup(self, backup: Backup, doubt: str) -> None:
        """Replace the ledger file with a backup.

        `doubt` tells the daemon why it must not trust the file. Pass '' if the file's identity markers were restored too, so
        that the daemon cannot detect the replacement.
        """
        self.was = max(self.was, self.version)
        self.version = backup.version
        self.heard = dict(backup.heard)
        self.doubt = doubt
        self.ledger = Ledger()
        self.ledger.apply_rows(backup.rows)
        self.backups.clear()

    def ledger_recalled_event(self) -> LedgerRecalled:
        """Return the event that passes the stored ledger to a starting daemon."""
        return LedgerRecalled(
            self.version, self.ledger.all_rows(), tuple(sorted(self.heard.items())), self.doubt, self.abstains
        )
