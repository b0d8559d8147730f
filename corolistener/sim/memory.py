"""The ledger on a node's disk. As with SQLite, an interrupted write is stored completely or not at all."""

from collections import deque
from dataclasses import dataclass, field

from corolistener.core.model.rows import Ledger, Rows, Version
from corolistener.core.protocol.actions import Record
from corolistener.core.protocol.events import LedgerRecalled
from corolistener.ids import NodeId, VmName

EVERY, MOST = 3, 30
"""A backup is made at every EVERY-th write, and the newest MOST backups are kept."""


@dataclass(frozen=True, slots=True)
class Backup:
    """The content of the ledger file at one time."""

    version: Version
    rows: Rows
    heard: dict[NodeId, Version]


@dataclass(slots=True)
class Memory:
    """The ledger at the newest version that was written. `full`: writes fail. `heard`: the newest version that each other node
    had announced at the last write. `doubt`: the reason to distrust the file, if its marks show that it was replaced.
    `backups`: older contents, the newest last; none are made if `backed_up` is False."""

    version: Version = Version()
    ledger: Ledger = field(default_factory=Ledger)
    full: bool = False
    definitions: dict[tuple[VmName, str], bytes] = field(default_factory=dict)
    heard: dict[NodeId, Version] = field(default_factory=dict)
    doubt: str = ""
    was: Version = Version()
    """The version that this disk had before a rollback of the file. It is kept until the whole file is written again."""
    backups: deque[Backup] = field(default_factory=lambda: deque(maxlen=MOST))
    backed_up: bool = True
    writes: int = 0

    def write(self, action: Record) -> None:
        if action.whole:
            self.ledger, self.doubt, self.was = Ledger(), "", Version()
        self.ledger.take(action.rows)
        self.version = action.version
        self.heard = dict(action.heard)
        self.writes += 1
        if self.backed_up and self.writes % EVERY == 0:
            self.backups.append(self.backup())

    def backup(self) -> Backup:
        """Return a copy of the file's content."""
        return Backup(self.version, self.ledger.rows(), dict(self.heard))

    def restore(self, backup: Backup, doubt: str) -> None:
        """Replace the file by a backup. `doubt`: how its marks reveal the replacement; '' if the marks were replaced, too."""
        self.was = max(self.was, self.version)
        self.version, self.heard, self.doubt = backup.version, dict(backup.heard), doubt
        self.ledger = Ledger()
        self.ledger.take(backup.rows)
        self.backups.clear()

    def recalled(self) -> LedgerRecalled:
        """Return the event with which a starting daemon receives the content."""
        return LedgerRecalled(self.version, self.ledger.rows(), tuple(sorted(self.heard.items())), self.doubt)
