"""The ledger as one versioned value: the placements of VMs, the announcements of nodes, and proofs.

All members of a primary view apply the same rows in the same order, so equal versions mean equal content. A version is
(sequence of a quorate ring, term in that ring, index). The ledger of a later quorate view has a higher version than the ledger
of any partition that has lost quorum. So the highest version in a quorum contains every committed change. Rules: safety.md,
"The argument", 3 and 4.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from corolistener.core.model import needs
from corolistener.core.model.config import ProofKind
from corolistener.core.model.later import AsWritten, Extra, Later, has_stored_field
from corolistener.core.model.preferences import Marks
from corolistener.core.model.vm import Vm
from corolistener.core.model.wish import TermWish
from corolistener.ids import NodeId, VmName

NO_NODE = NodeId(0)
RINGS = 10**9
"""More than the sequence number of any ring."""
RECOVERY_MOST = 3 * 10**9
"""The latest Unix time that numbers a recovery. A version must fit into 63 bits, even if a clock is absurd."""


@dataclass(frozen=True, slots=True, order=True)
class Version:
    """A position in the history of the ledger.

    - `seq`: the sequence number of the ring, plus RINGS times the number of the last recovery. So every comparison of versions,
      even by an older daemon, prefers the history of the later recovery (core/ledger/forced_recovery).
    - `term`: the number of the term within that ring.
    - `opener`: the incarnation of the daemon that opened the term. It distinguishes terms that were opened with the same number
      in different partitions.
    """

    seq: int = 0
    term: int = 0
    index: int = 0
    opener: str = ""

    def __str__(self) -> str:
        return f"{self.seq}.{self.term}.{self.index}"

    @property
    def recovery(self) -> int:
        """The number of the last `recover --without` in this history; 0 if there was none."""
        return self.seq // RINGS

    @property
    def ring(self) -> int:
        """The sequence number of the ring."""
        return self.seq % RINGS


def is_same_term(one: Version, other: Version) -> bool:
    """Return whether both versions belong to the same term, so that their indices can be compared."""
    return (one.seq, one.term, one.opener) == (other.seq, other.term, other.opener)


class MoveId(NamedTuple):
    """Tells a move from the VM's other moves: the row's `generation` and `to` while it lasts."""

    generation: int
    to: NodeId


class UserJob(NamedTuple):
    """A move that a user has begun, and the hypervisor's job that carries it out."""

    move: MoveId
    job: str


class Relocation(NamedTuple):
    """A move that an operator has ordered with `vm relocate`. `force` and `shutdown_ms` are those of a `Wish`."""

    move: MoveId
    force: bool = False
    shutdown_ms: int = 0


@dataclass(frozen=True, slots=True)
class RowLater:
    """The type of `Placed.later`. Set fields with `later.with_fields`, not with `replace`.

    - `wish`: what an operator wants of the VM (core/ledger/wishes).
    - `adopted`: the ledger version to which the row was added, until its node has stored that (core/ledger/adoption_marks).
    - `series`: a name for the ledger version that got the VM's first copy (core/ledger/copies).
    - `cancelled_by`: the operator who has cancelled the move.
    - `abandoned`: the move whose target must destroy what has arrived.
    - `jobs`: the user's move. The format allows several, but no release writes more than one.
    - `relocation`: the operator's move that is not live. 0.8.0 neither writes nor reads it.
    """

    wish: TermWish | None = None
    marks: Marks = Marks()
    adopted: Version | None = None
    series: str = ""
    cancelled_by: str | None = None
    abandoned: MoveId | None = None
    jobs: tuple[UserJob, ...] = ()
    relocation: Relocation | None = None
    written: AsWritten = AsWritten()


@dataclass(frozen=True, slots=True)
class Placed:
    """A ledger row that assigns `vm` to `node`.

    - `generation`: a counter that increases whenever the VM must be started again.
    - `to`: the destination while the VM moves, else NOBODY. Until the move ends, the VM counts as being on both nodes.
    - `live`: True if the move is a live migration, False if the VM is shut down first.
    - `on`: True if the VM should run, False if its user shut it down.
    - `frozen`: why all decisions about the VM are blocked, or ''.
    - `tried`: the nodes that failed to keep the VM running since an operator last requested a start or a move.
    - `asked`: True if the destination must report again whether it has an instance of the VM (core/recovery/migration).
    """

    vm: Vm
    node: NodeId
    generation: int = 1
    to: NodeId = NO_NODE
    on: bool = True
    frozen: str = ""
    live: bool = True
    tried: tuple[NodeId, ...] = ()
    asked: bool = False
    later: RowLater = RowLater()

    @property
    def relocatable(self) -> bool:
        """True if the VM must be relocated when its node is lost. False while the VM is moving (see
        `migration.conclude_moves`)."""
        return self.on and not self.frozen and not self.to

    @property
    def holders(self) -> tuple[NodeId, ...]:
        """The nodes on which the VM's memory may be."""
        return (self.node,) if self.to == NO_NODE else (self.node, self.to)

    def stopped_in_absence(self) -> "Placed":
        """Return the row of a VM that is stopped while its node is lost.

        The VM counts as off, so its user may change the disks. An instance that returns with its node is outdated.
        """
        return replace(self, on=False, generation=self.generation + 1)


@dataclass(frozen=True, slots=True)
class Known:
    """A node's announcement: its boot id and its timeouts. When these timeouts expire after the node's loss, the node has
    either suspended all its VMs or been reset.

    - `watchdog_ms`: the timeout of the node's watchdog, as read back from the device; 0 if no watchdog is armed.
    - `weak`: why the watchdog may stop counting when the node hangs or is paused (a virtual machine, or a software watchdog),
      or ''.
    - `stop_ms`: how long a service that cannot be killed may still run after the node's lease ends; 0 if `grace_ms` is enough.
    """

    node: NodeId
    boot: str
    lease_ms: int
    grace_ms: int
    watchdog_ms: int = 0
    weak: str = ""
    stop_ms: int = 0
    later: Later = ()


@dataclass(frozen=True, slots=True)
class Proven:
    """A ledger row with the proof that a lost node has stopped its VMs and the service.

    The proof is valid for one boot of the node. `by` describes the source of the proof.
    """

    node: NodeId
    boot: str
    kind: ProofKind
    by: str = ""
    later: Later = ()


@dataclass(frozen=True, slots=True)
class Maintenance:
    """A ledger row for a node in maintenance. No VMs are placed on such a node.

    - `drained`: True if the node's VMs must be moved to other nodes.
    - `by`: who requested the maintenance.
    - `incarnation`: if set, the maintenance ends when the node returns with a different daemon process. If '', the maintenance
      lasts until an operator ends it.
    """

    node: NodeId
    drained: bool = False
    by: str = ""
    incarnation: str = ""
    later: Later = ()


@dataclass(frozen=True, slots=True)
class Panic:
    """The cluster's panic state: no decisions about VMs are made until an operator ends the panic."""

    reason: str
    evidence: str = ""
    at: str = ""


@dataclass(frozen=True, slots=True)
class Rows:
    """A change of the ledger, or the ledger's whole content. Each row replaces the existing row of the same VM or node.

    - `voided`: the nodes whose proofs are removed.
    - `recalled`: the nodes whose maintenance ends.
    - `calm`: True if the change ends a panic.
    - `dismissed`: the nodes whose announcement, proof and maintenance rows are removed.
    - `cluster`: the id of the cluster that owns the ledger, which is set in the first term.
    - `extras`: rows of kinds that only later versions support.
    """

    placed: tuple[Placed, ...] = ()
    known: tuple[Known, ...] = ()
    proven: tuple[Proven, ...] = ()
    forgotten: tuple[VmName, ...] = ()
    voided: tuple[NodeId, ...] = ()
    panic: Panic | None = None
    calm: bool = False
    maintenance: tuple[Maintenance, ...] = ()
    recalled: tuple[NodeId, ...] = ()
    dismissed: tuple[NodeId, ...] = ()
    cluster: str = ""
    owned: bool = False
    extras: tuple[Extra, ...] = ()

    def __bool__(self) -> bool:
        return self != EMPTY

    @staticmethod
    def merge(changes: Iterable["Rows"]) -> "Rows":
        """Merge several changes into one, for a single write. Later changes win."""
        ledger = Ledger()
        calm = False
        gone = set[VmName]()
        voided = set[NodeId]()
        recalled = set[NodeId]()
        dismissed = set[NodeId]()
        extras = dict[tuple[str, str], Extra]()
        for rows in changes:
            ledger.apply_rows(rows)
            gone = (gone | set(rows.forgotten)) - {each.vm.name for each in rows.placed}
            voided = (voided | set(rows.voided)) - {each.node for each in rows.proven}
            recalled = (recalled | set(rows.recalled)) - {each.node for each in rows.maintenance}
            dismissed |= set(rows.dismissed)  # a node that is added again stays in this set, so that its old rows are deleted
            calm = rows.calm or (calm and rows.panic is None)
            extras |= {(each.kind, each.key): each for each in rows.extras}
        return replace(
            ledger.all_rows(),
            forgotten=tuple(sorted(gone)),
            voided=tuple(sorted(voided)),
            recalled=tuple(sorted(recalled)),
            dismissed=tuple(sorted(dismissed)),
            calm=calm,
            extras=tuple(extras[key] for key in sorted(extras)),
        )


EMPTY = Rows()


@dataclass(slots=True)
class Ledger:
    """The content of the ledger. The version is stored separately.

    - `cluster`: the cluster id, which is created in the first term; '' before that. The id distinguishes the ledgers of two
      clusters that have the same name.
    - `owned`: True once the ledger has had a change, which requires a committed first term. Until then, `cluster` is not final:
      if the few nodes that stored the first term are lost, the other nodes open a new first term.

    These fields are indexes of the placements:

    - `at`: for each node, the VMs that the node may hold in memory.
    - `frozen`, `moving`: the names of the frozen VMs and of the moving VMs.
    - `returning`: the names of the VMs that have failback or a home (core/model/preferences).
    - `copied`: the names of the VMs that have a copy of their belongings.
    - `wished`: the names of the VMs whose row has a wish, even an outdated one (core/ledger/wishes).
    - `drifted`: the names of the VMs to whose row a hold has added something (core/recovery/drift).
    - `names`: the VM names by UUID.
    - `orders`: the number of VMs with each start order.
    """

    placements: dict[VmName, Placed] = field(default_factory=dict)
    known: dict[NodeId, Known] = field(default_factory=dict)
    proofs: dict[NodeId, Proven] = field(default_factory=dict)
    panic: Panic | None = None
    maintenance: dict[NodeId, Maintenance] = field(default_factory=dict)
    cluster: str = ""
    owned: bool = False
    extras: dict[tuple[str, str], Extra] = field(default_factory=dict)
    at: dict[NodeId, set[VmName]] = field(default_factory=dict, compare=False)
    frozen: set[VmName] = field(default_factory=set, compare=False)
    moving: set[VmName] = field(default_factory=set, compare=False)
    returning: set[VmName] = field(default_factory=set, compare=False)
    copied: set[VmName] = field(default_factory=set, compare=False)
    wished: set[VmName] = field(default_factory=set, compare=False)
    drifted: set[VmName] = field(default_factory=set, compare=False)
    orders: dict[int, int] = field(default_factory=dict, compare=False)
    names: dict[str, VmName] = field(default_factory=dict, compare=False)

    def row_of(self, vm: Vm) -> Placed | None:
        """Return the row with this VM's UUID, even if the name differs. If either UUID is unknown, match by name."""
        row = self.placements.get(vm.name)
        if row is not None and row.vm.matches_uuid(vm.uuid):
            return row
        name = self.names.get(vm.uuid)
        return self.placements.get(name) if name is not None else None

    @property
    def ordered(self) -> bool:
        """True if some VMs must start before others."""
        return len(self.orders) > 1

    def apply_rows(self, rows: Rows) -> None:
        """Apply a change."""
        for name in (*rows.forgotten, *(each.vm.name for each in rows.placed)):
            self._remove_placement(name)
        self._apply_node_rows(rows)
        for each in rows.placed:
            self._add_placement(each)
        if rows.panic is not None or rows.calm:
            self.panic = rows.panic
        self.cluster = rows.cluster or self.cluster
        self.owned = self.owned or rows.owned
        for extra in rows.extras:
            self.extras.pop((extra.kind, extra.key), None)
            if extra.text:
                self.extras[extra.kind, extra.key] = extra

    def _apply_node_rows(self, rows: Rows) -> None:
        """Apply the part of a change that is about nodes: first the removals, then the new rows."""
        for node in rows.dismissed:
            self.known.pop(node, None)
            self.proofs.pop(node, None)
            self.maintenance.pop(node, None)
        for node in rows.voided:
            self.proofs.pop(node, None)
        for node in rows.recalled:
            self.maintenance.pop(node, None)
        self.maintenance.update({each.node: each for each in rows.maintenance})
        self.known.update({each.node: each for each in rows.known})
        self.proofs.update({each.node: each for each in rows.proven})

    def _add_placement(self, row: Placed) -> None:
        """Add this placement and its index entries."""
        name = row.vm.name
        self.placements[name] = row
        if row.vm.uuid:
            self.names[row.vm.uuid] = name
        self._count_start_order(row, 1)
        for node in row.holders:
            self.at.setdefault(node, set()).add(name)
        if row.frozen:
            self.frozen.add(name)
        if row.to:
            self.moving.add(name)
        if row.vm.later.prefer.failback or row.later.marks.home:
            self.returning.add(name)
        if has_stored_field(row.vm.later, "copy"):
            self.copied.add(name)
        if has_stored_field(row.later, "wish"):
            self.wished.add(name)
        if needs.hold_ties_of(row.vm):
            self.drifted.add(name)

    def _remove_placement(self, name: VmName) -> None:
        """Remove the placement of this VM and its index entries."""
        gone = self.placements.pop(name, None)
        if gone is None:
            return
        self.frozen.discard(name)
        self.moving.discard(name)
        self.returning.discard(name)
        self.copied.discard(name)
        self.wished.discard(name)
        self.drifted.discard(name)
        if self.names.get(gone.vm.uuid) == name:
            del self.names[gone.vm.uuid]
        self._count_start_order(gone, -1)
        for node in gone.holders:
            self.at[node].discard(name)

    def _count_start_order(self, row: Placed, more: int) -> None:
        order = row.vm.start_order
        self.orders[order] = self.orders.get(order, 0) + more
        if not self.orders[order]:
            del self.orders[order]

    def all_rows(self) -> Rows:
        """Return the whole content, sorted."""
        return Rows(
            placed=tuple(self.placements[name] for name in sorted(self.placements)),
            known=tuple(self.known[node] for node in sorted(self.known)),
            proven=tuple(self.proofs[node] for node in sorted(self.proofs)),
            panic=self.panic,
            maintenance=tuple(self.maintenance[node] for node in sorted(self.maintenance)),
            cluster=self.cluster,
            owned=self.owned,
            extras=tuple(self.extras[key] for key in sorted(self.extras)),
        )

    def proof_about(self, node: NodeId) -> Proven | None:
        """Return the proof that a node runs nothing, if the proof is about the node's latest known boot; else None."""
        proof = self.proofs.get(node)
        known = self.known.get(node)
        return proof if proof is not None and (known is None or proof.boot == known.boot) else None

    def placements_on(self, node: NodeId) -> tuple[Placed, ...]:
        """Return the placements of all VMs whose memory may be on this node, sorted by name."""
        return tuple(self.placements[name] for name in sorted(self.at.get(node, ())))

    def nodes_with_vms(self) -> tuple[NodeId, ...]:
        """Return every node that may have a VM, sorted."""
        return tuple(sorted(node for node, names in self.at.items() if names))
