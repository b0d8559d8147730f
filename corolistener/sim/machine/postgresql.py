"""The data and the process of a simulated PostgreSQL server. Each commit takes one unit of WAL."""

from dataclasses import dataclass

from corolistener.core.model import databases
from corolistener.core.model.databases import Branch, History, Server

COMMIT = 100
"""The bytes of WAL of one commit."""
SYSTEM = "7000"


@dataclass(slots=True)
class Postgres:
    """One server. `system` is '' without data. Whether it is the primary is `Machine.primary`.

    - `ready_at`: when it has replayed its WAL and answers; None while it is stopped.
    - `broken`: True while it cannot start. `cut`: True while it cannot reach other servers.
    """

    system: str = SYSTEM
    history: History = (Branch(),)
    position: int = COMMIT
    empty: bool = False
    ready_at: int | None = None
    broken: bool = False
    cut: bool = False
    why: str = ""
    refused: bool = False

    def is_answering(self, now: int) -> bool:
        return self.ready_at is not None and now >= self.ready_at

    def hook_report(self, now: int, state: str) -> Server:
        """Return what the hook would report. `state` applies if the server answers."""
        about = Server(system=self.system, empty=self.empty, why=self.why, refused=self.refused)
        if self.is_answering(now):
            return about._replace(state=state, history=self.history, position=self.position, replayed=self.position)
        if not self.system:
            stopped = databases.NO_DATA
        elif self.broken:
            stopped = databases.FAILED
        else:
            stopped = databases.STOPPED
        return about._replace(state=stopped if self.ready_at is None else databases.STARTING)

    def common_wal_position(self, other: "Postgres") -> int:
        """Return the position up to which the other server has this server's WAL."""
        same = self.system == other.system
        return min(databases.fork_position(self.history, other.history), self.position, other.position) if same else 0

    def copy_data_from(self, other: "Postgres") -> None:
        """Make the data equal to another server's."""
        self.system = other.system
        self.history = other.history
        self.position = other.position
        self.empty = other.empty

    def count_missing_commits(self, confirmed: dict[Branch, int]) -> int:
        """Return how many confirmed commits are missing here. `confirmed` has the last such position of each branch."""
        ends = dict(zip(self.history, (*(each.begins for each in self.history[1:]), self.position), strict=True))
        ends = ends if self.system == SYSTEM else {}
        return sum(max(0, end - ends.get(branch, max(COMMIT, branch.begins))) for branch, end in confirmed.items()) // COMMIT
