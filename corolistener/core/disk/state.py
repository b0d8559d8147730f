"""What this node has written on the heartbeat disk, and what it has read there."""

from dataclasses import dataclass, field

from corolistener.core.model.disk import Cell, Claim, Mail
from corolistener.core.model.last_seen import LastSeen
from corolistener.core.model.quorum import Whole
from corolistener.core.protocol.messages import DiskReport
from corolistener.ids import Instant, NodeId, Ticket


@dataclass(slots=True)
class Promise:
    """This node's promise that it runs nothing (core/vms/poison; safety rule 27).

    - `token`: the request for which the promise was given, by this process or a former one; '' once the node is admitted.
    - `since`: when this process began to give its VMs up for that request; None if it has had a lease since, or never began.
    - `kept`: True while the promise is on the disk and nothing runs here, so that the cell may answer the request.
    - `rejoining`: since when this node has been in a quorate ring without a lease.
    - `admitted`: True once this process was admitted. The promises of former processes have ended then.
    """

    token: str = ""
    since: Instant | None = None
    kept: bool = False
    rejoining: Instant | None = None
    admitted: bool = False

    def update_standing(self, leased: bool, admitted: bool, quorate: bool, now: Instant) -> None:
        """Record this node's standing. A lease ends the giving up, and admission ends the promise."""
        if leased or not quorate:
            self.rejoining = None
        elif self.rejoining is None:
            self.rejoining = now
        if leased:
            self.since = None
        if admitted:
            self.token = ""
            self.admitted = True

    def inherit(self, token: str) -> None:
        """Take over the promise of a former process. It only binds: no VM is given up for it."""
        self.token = self.token or ("" if self.admitted else token)

    def give(self, token: str, now: Instant) -> None:
        self.token = token
        self.kept = False
        self.since = now if self.since is None else self.since

    def set_kept(self, kept: bool) -> bool:
        """Record whether the cell may answer the request. Return True if that has changed."""
        was, self.kept = self.kept, kept
        return was != kept


@dataclass(slots=True)
class Arbiter:
    """This node's part in the decision between two halves (core/disk/arbiter).

    - `claim`: what this node's cell must say.
    - `won`: the nodes without which this node has the vote; empty if it has not won.
    - `absent`: the other half, while the members are one half; else empty.
    - `bid`: the nodes for whose exclusion this process has begun its ballot.
    - `bid_at`: the earliest time of the next ballot. `tries` counts the ballots that another node has outbid.
    - `refusal`: why this half cannot have the vote, or ''.
    - `beaten`: True if the last reading had a mark that leaves this half out.
    - `master`: the last master of a majority.
    - `told`: the last vote that was handed to corosync.
    """

    claim: Claim | None = None
    won: frozenset[NodeId] = frozenset()
    absent: frozenset[NodeId] = frozenset()
    bid: frozenset[NodeId] = frozenset()
    bid_at: Instant = Instant(0)
    tries: int = 0
    refusal: str = ""
    beaten: bool = False
    master: NodeId | None = None
    told: tuple[Whole, frozenset[NodeId]] | None = None

    def inherit_claim(self, claim: Claim | None) -> None:
        """Continue the claim that the former process has left on the disk."""
        self.claim = claim

    @property
    def undecided(self) -> bool:
        """True if the members are a half that does not have the vote."""
        return not self.absent <= self.won

    @property
    def registered(self) -> bool:
        """True while this process is the quorum device."""
        return self.told is not None

    @property
    def unerased(self) -> bool:
        """True if a commit may change the claim."""
        return self.registered and (self.claim is None or bool(self.claim.mark))


@dataclass(slots=True)
class DiskState:
    """The state of the heartbeat disk on this node. It stays empty without a disk.

    Writing:
    - `ticket`, `began`, `writing`: the beat in flight, when it was issued, and its cell. The last two outlast the beat.
    - `beat_at`: when the next beat is due. Until `hurry_until`, beats follow each other quickly.
    - `life`, `sequence`: the rank of the last cell. `life` is 0 until this process has read its own slot.
    - `requests`: the poison requests that this node makes as master; None if it is not the master.

    Reading:
    - `read_at`: the start of the last beat that succeeded. `why`: why the beats have failed since, or ''.
    - `is_loss_logged`: True if the log has that failure.
    - `took_ms`: how long that beat took. `slow`: True from an overdue beat until a beat fails or is quick again.
    - `cells`, `unreadable`, `mail`, `file`: the last reading. `before`: the cells of the reading before it.
    - `moved`: for each node, when its cell was last found newer than all before. `ranks`: the rank of that cell.
    - `spared_at`: when the disk last showed that no other node has taken this node's VMs.
    - `alone_at`: when it last showed no other node that moves and has a lease. `back_at`: when it answered after an outage.
    - `written_off`: True if the last reading showed a node that has a lease, and a proof that this node runs nothing.

    Paths (core/disk/paths):
    - `reports`: what each member has reported about its own path.
    - `apart`: since when each member has had no path while that of another member worked.
    """

    ticket: Ticket | None = None
    began: Instant = Instant(0)
    writing: Cell | None = None
    is_loss_logged: bool = False
    beat_at: Instant = Instant(0)
    hurry_until: Instant = Instant(0)
    life: int = 0
    sequence: int = 0
    requests: dict[NodeId, Mail] | None = None

    read_at: Instant | None = None
    why: str = ""
    took_ms: int = 0
    slow: bool = False
    file: bool = False
    cells: dict[NodeId, Cell] = field(default_factory=dict)
    before: dict[NodeId, Cell] = field(default_factory=dict)
    unreadable: tuple[NodeId, ...] = ()
    mail: dict[NodeId, Mail] = field(default_factory=dict)
    moved: dict[NodeId, Instant] = field(default_factory=dict)
    ranks: dict[NodeId, tuple[int, int]] = field(default_factory=dict)
    spared_at: Instant = Instant(0)
    alone_at: Instant = Instant(0)
    back_at: Instant | None = None
    written_off: bool = False

    reports: dict[NodeId, DiskReport] = field(default_factory=dict)
    apart: dict[NodeId, Instant] = field(default_factory=dict)
    reported: LastSeen = field(default_factory=LastSeen)

    promise: Promise = field(default_factory=Promise)

    @property
    def works(self) -> dict[NodeId, bool]:
        """For each member that has reported: whether it has a path to the disk."""
        return {node: each.works or each.slow or each.file for node, each in self.reports.items()}

    def has_cell_gone_back(self, node: NodeId) -> bool:
        """Return True if the node's cell is older than one that was read before, as after the restore of a backup."""
        return self.cells[node].rank < self.ranks[node]

    def speed_up_beats(self, now: Instant, for_ms: int) -> None:
        """Beat at once, and quickly for the next `for_ms`, because another node waits or may be about to write."""
        self.beat_at = now
        self.hurry_until = Instant(now + for_ms)

    def set_poison_requests(self, requests: dict[NodeId, Mail] | None) -> None:
        """Set the poison requests that the request cells must hold; None if this node must not write them."""
        self.requests = requests
