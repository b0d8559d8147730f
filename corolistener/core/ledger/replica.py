"""Holds this node's copy of the ledger (the replica), and the rules for allowed ledger changes (`why_change_is_forbidden`)."""

from collections.abc import Callable
from dataclasses import dataclass, field

from corolistener.core.model.config import ConfigId
from corolistener.core.model.rows import Ledger, Placed, Rows, Version
from corolistener.core.model.view import Epoch
from corolistener.core.protocol.messages import Recover
from corolistener.ids import Instant, NodeId, Ticket, VmName


@dataclass(slots=True)
class Abstention:
    """Whether this node has given up its right to go on alone (core/ledger/abstention).

    `noted` is what the note in the run directory says, or None if that is unknown. The action `ticket` makes it say `noting`.
    """

    binds: bool = False
    noted: bool | None = False
    noting: bool = False
    ticket: Ticket | None = None
    retry_at: Instant = Instant(0)


@dataclass(slots=True)
class Replica:
    """This node's replica of the ledger.

    - `open`: True if a term is open in this view, so that delivered changes are applied.
    - `changed`: for each VM, the index in this term at which its row last changed.
    - `acks`: the version that each member has reported as stored on its disk.
    - `stored`: the version on this node's disk.
    - `committed`: the committed index in this term (see `replication.committed_index`).
    """

    ledger: Ledger = field(default_factory=Ledger)
    version: Version = Version()
    open: bool = False
    committed: int = -1
    sure: frozenset[NodeId] = frozenset()
    """The nodes that were in the ledger when it was last loaded or fully committed, or when the last term opened."""
    changed: dict[VmName, int] = field(default_factory=dict)
    acks: dict[NodeId, Version] = field(default_factory=dict)
    opening: Epoch | None = None
    """The epoch of the view for which this node has sent a `Term` message that is not delivered yet."""
    proposing: bool = False
    """True while a ledger change that this node sent (`Append`) is in flight."""
    unshelved: set[VmName] = field(default_factory=set)
    """VMs whose rows have changed since this node last checked whether it has their definitions."""
    stored: Version = Version()
    heard: dict[NodeId, Version] = field(default_factory=dict)
    """The newest version that each other node has reported as stored on its disk."""
    doubt: str = ""
    """Why this replica does not count as a witness of committed changes (core/ledger/witnesses); '' if it counts."""
    removed_from: ConfigId | None = None
    """The corosync.conf whose successor omits this node, until this node receives a ledger again."""
    trusted: bool = False
    """True if an operator has forced the ledger open, even though an absent node may have a newer replica."""
    recovery: Recover | None = None
    """An operator's order that the next term of this view carries out."""
    without: tuple[frozenset[NodeId], ...] = ()
    """The nodes that are not in sync, and those of them that are not returning; () if all votes count for a quorum."""
    overruled: bool = False
    """True while a node is out of sync because an operator has named it."""
    unproven: bool = False
    """True if this process was in a committed term, and no timeout about this node can have been a proof since."""
    lapsed_at: Instant | None = None
    """When the lease expired, if this node had no lease in the last pass."""
    resigns_until: Instant | None = None
    """How long this leaving node waits until the others can do without it; None if it has not announced its leave."""
    unwritten: list[Rows] = field(default_factory=list)
    naming: set[tuple[VmName, str]] = field(default_factory=set)
    """The VM definitions that unwritten ledger rows refer to."""
    texts_first: bool = False
    """True if the ledger write is delayed, because the VM definitions that the rows refer to must reach the disk first."""
    new_texts: set[tuple[VmName, str]] = field(default_factory=set)
    """VM definitions that appear in ledger changes for the first time. This node may not have received them yet."""
    texts_until: Instant | None = None
    """The deadline after which ledger rows are written even if the definitions in `new_texts` have not arrived."""
    blank: bool = False
    """True if there was no ledger on disk when this process started."""
    whole: bool = False
    writing: tuple[Ticket, Version] | None = None
    failures: int = 0
    error: str = ""
    """Why the last write has failed."""
    probed: str = ""
    """The problem that the probe of the state directory has found, or ''."""
    abstention: Abstention = field(default_factory=Abstention)
    retest: bool = False
    """True if the ledger must be written although it has not changed (core/ledger/state_disk)."""
    retry_at: Instant = Instant(0)

    @property
    def abstains(self) -> bool:
        """True if the other nodes may have taken this node out of sync, whatever this ledger says."""
        return self.abstention.binds

    @property
    def behind(self) -> bool:
        """True if a write is needed, and none is in progress."""
        return self.writing is None and (self.version != self.stored or self.retest)

    def close(self) -> None:
        """Close the replica, because the view has changed. It accepts no changes before the next term opens."""
        self.open = self.proposing = self.trusted = False
        self.opening = None
        self.recovery = None
        self.committed = -1
        self.acks.clear()
        self.changed.clear()

    def apply_rows(self, rows: Rows, whole: bool = False) -> None:
        """Apply rows to the ledger and queue them for the disk. If `whole` is True, the rows replace the whole ledger."""
        if whole:
            self.ledger = Ledger()
            self.clear_write_queue()
        self.ledger.apply_rows(rows)
        self.unshelved.update(each.vm.name for each in rows.placed)
        self.whole = self.whole or whole
        self.queue_for_writing(rows)

    def queue_for_writing(self, rows: Rows) -> None:
        self.unwritten.append(rows)
        self.naming.update((each.vm.name, each.vm.definition) for each in rows.placed)

    def clear_write_queue(self) -> None:
        self.unwritten = []
        self.naming.clear()


def why_change_is_forbidden(
    ledger: Ledger, rows: Rows, released: Callable[[Placed, NodeId], bool] = lambda row, node: False
) -> str:
    """Return why the ledger change `rows` is not allowed; '' if it is allowed. The rules are:

    - A VM may be relocated to another node only with a higher generation.
    - A VM may be taken from a node that could hold its memory only if that node has released the VM, or is proven to run
      nothing.
    - If the VM stays frozen, a release is not enough and a proof is required, except in a panic.

    `released(row, node)` returns True if the node reports no instance of the VM and will not create an instance.
    """
    after = Ledger(known=dict(ledger.known), proofs=dict(ledger.proofs))
    after.apply_rows(Rows(known=rows.known, proven=rows.proven, voided=rows.voided))
    for each in rows.placed:
        before = ledger.placements.get(each.vm.name)
        if before is None:
            continue
        name = each.vm.name
        if why := _why_vm_must_stay(before, each, after, ledger.panic is not None, released):
            return why
        if each.node not in before.holders and each.generation <= before.generation:
            return f"{name} moved to node {each.node} in generation {each.generation}"
        if each.generation < before.generation:
            return f"{name} went back to generation {each.generation}"
    return ""


def _why_vm_must_stay(
    before: Placed, row: Placed, after: Ledger, panic: bool, released: Callable[[Placed, NodeId], bool]
) -> str:
    """Return why the VM must not leave its nodes in `before`, as the new `row` demands; '' if it may.

    `after` is the ledger after the change, which contains the proofs.
    """
    name = row.vm.name
    left = [node for node in before.holders if node not in row.holders]
    kept = [node for node in left if after.proof_about(node) is None and (row.frozen or not released(before, node))]
    if before.frozen and not panic and kept:
        return f"{name} is in conflict: {before.frozen}"
    unproven = [node for node in left if after.proof_about(node) is None and not released(before, node)]
    if unproven:
        return f"{name} moved from node {unproven[0]} without a proof"
    return ""
