"""What nodes write on the heartbeat disk, and what they read there (safety rule 26)."""

from collections.abc import Iterable
from dataclasses import dataclass

from corolistener.core.model.rows import Version
from corolistener.core.model.view import NO_RING, RingId
from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class Claim:
    """A node's part of the arbiter (core/disk/arbiter). Each process continues the claim of the former one.

    - `ballot`: the last ballot that the node has begun.
    - `mark`: the nodes that its half leaves out, until they are in sync again. `marked`: the ballot that wrote the mark.
    """

    ballot: int = 0
    mark: tuple[NodeId, ...] = ()
    marked: int = 0


@dataclass(frozen=True, slots=True)
class Cell:
    """The record that a node writes with each beat. Only that node writes it. The effect adds timestamp and checksum.

    - `life`: higher than the life of every cell that this process has read in its own slot.
    - `sequence`: counts the writes of this process. Of a slot's cells, readers take the highest (life, sequence).
    - `cluster`: the final owner of the node's ledger (`Ledger.cluster`); '' until it has one.
    - `leased`: True if the node had a lease.
    - `running`: how many managed VMs may be running; None if the node cannot see its VMs.
    - `watchdog_ms`: the timeout of the armed watchdog; 0 if none is armed.
    - `promised`: the token of the last poison request that the node has obeyed, until the node is admitted again; or ''.
    - `answered`: the same token, once `promised` was read back and nothing runs on the node; else ''.
    - `claim`: None if the node does not use the arbiter, or has not been in sync since it lost its claim.
    - `proven`: the nodes that run nothing, by the proofs in the node's ledger; None if its release does not say.
    """

    node: NodeId
    life: int
    sequence: int
    boot: str = ""
    incarnation: str = ""
    cluster: str = ""
    ring: RingId = NO_RING
    quorate: bool = False
    leased: bool = False
    running: int | None = None
    watchdog_ms: int = 0
    promised: str = ""
    answered: str = ""
    claim: Claim | None = None
    proven: tuple[NodeId, ...] | None = None

    @property
    def rank(self) -> tuple[int, int]:
        """The position of this cell among all that its node has written."""
        return self.life, self.sequence


@dataclass(frozen=True, slots=True)
class Mail:
    """The content of the request cell of `node`: a poison request, by which the master `by` asks it to give up its VMs.

    - `token`: names one absence of the node, as one process of the master has seen it. '' withdraws the request.
    - `incarnation`, `cluster`, `ledger`: the master's process, and the owner and the term of its ledger.
    """

    node: NodeId
    token: str = ""
    by: NodeId = NodeId(0)
    incarnation: str = ""
    cluster: str = ""
    ledger: Version = Version()


@dataclass(frozen=True, slots=True)
class Reading:
    """What one pass over the disk has found. Each tuple is sorted by node. A slot that was never written is in none of them.

    - `cells`: the newest cell of each node, including this node.
    - `unreadable`: the nodes whose newest cell may be torn, or is not theirs. Such a node has no entry in `cells`.
    - `mail`: the request cells that are intact and have a token.
    - `file`: True if the disk is a file on a share.
    """

    cells: tuple[Cell, ...] = ()
    unreadable: tuple[NodeId, ...] = ()
    mail: tuple[Mail, ...] = ()
    file: bool = False


def winners_and_left_out(cells: Iterable[Cell]) -> tuple[tuple[NodeId, ...], tuple[NodeId, ...]]:
    """Return the nodes that have the arbiter's highest mark, and the nodes that it leaves out."""
    claims = {cell.node: cell.claim for cell in cells if cell.claim is not None and cell.claim.mark}
    mark = claims[max(claims, key=lambda node: (claims[node].marked, node))].mark if claims else ()
    return tuple(sorted(node for node, claim in claims.items() if claim.mark == mark)), mark
