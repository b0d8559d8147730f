"""Operator requests about VMs and nodes. Every type must be listed in wire/ring.py.

Every request states its `level`: the protocol level that all members must have, or else the request is refused. It has no
default, because an older master ignores what it does not know. If only a new field needs a new level, make `level` a property.
"""

from dataclasses import dataclass
from typing import ClassVar

from corolistener.core.model.levels import OLDEST_MEMBER
from corolistener.core.protocol.mirrors import MirrorRequest
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class Policy:
    """A requested change of a VM's policy. Fields that are None stay unchanged. An empty `nodes` allows every node.

    `prefer` has a score for each preferred node, sorted by node.
    """

    priority: int | None = None
    start_order: int | None = None
    together: frozenset[str] | None = None
    apart: frozenset[str] | None = None
    nodes: frozenset[NodeId] | None = None
    managed: bool | None = None
    prefer: tuple[tuple[NodeId, int], ...] | None = None
    failback: bool | None = None
    boot_wait_s: int | None = None


@dataclass(frozen=True, slots=True)
class StartRequest:
    """Start the VM on `node`, or on its previous node if `node` is 0.

    If `force` is True, start it even without the data that only its previous node has (core/placement/holds).
    If `overcommit` is True, `[vms] tolerate` does not refuse this request. Moves and maintenance have the same field.
    """

    level: ClassVar[int] = OLDEST_MEMBER
    name: VmName
    node: NodeId = NodeId(0)
    force: bool = False
    overcommit: bool = False
    blank_state: bool = False
    """True to start it without its firmware variables and its TPM state, and to drop their copy."""


@dataclass(frozen=True, slots=True)
class StopRequest:
    """Shut the VM down and do not start it again. If `force` is True, destroy the instance without a guest shutdown.

    `shutdown_ms` is the guest's time, if that is longer than the setting. A master of 0.8.0 ignores it.
    """

    level: ClassVar[int] = OLDEST_MEMBER
    name: VmName
    force: bool = False
    shutdown_ms: int = 0


@dataclass(frozen=True, slots=True)
class RestartRequest:
    """Stop the VM like `StopRequest`, and start it again on its node. A VM that is off is only started."""

    level: ClassVar[int] = OLDEST_MEMBER
    name: VmName
    force: bool = False
    overcommit: bool = False
    shutdown_ms: int = 0


@dataclass(frozen=True, slots=True)
class MoveRequest:
    """Move the VM to node `to`, or by default to the planner's choice. `live` selects live migration.

    `job` names a migration that a user has begun. Only libvirt's hook on the target asks for that.
    `force` and `shutdown_ms` are those of a `StopRequest`, for a move that is not live. A master of 0.8.0 ignores both.
    """

    level: ClassVar[int] = OLDEST_MEMBER
    name: VmName
    to: NodeId = NodeId(0)
    live: bool = True
    overcommit: bool = False
    job: str = ""
    force: bool = False
    shutdown_ms: int = 0


@dataclass(frozen=True, slots=True)
class CancelRequest:
    """Abort the VM's live migration, so that the VM stays on its node. If `stop` is True, withdraw its stop instead."""

    level: ClassVar[int] = OLDEST_MEMBER
    name: VmName
    stop: bool = False


@dataclass(frozen=True, slots=True)
class PolicyRequest:
    """Change the policy of a VM. The VM's node executes this request."""

    level: ClassVar[int] = OLDEST_MEMBER
    name: VmName
    policy: Policy


@dataclass(frozen=True, slots=True)
class ForgetRequest:
    """Remove the VM from the ledger. The cluster no longer starts the VM, and its name can be reused."""

    level: ClassVar[int] = OLDEST_MEMBER
    name: VmName


@dataclass(frozen=True, slots=True)
class MaintenanceRequest:
    """Start or end the maintenance of a node. No VMs are placed on a node in maintenance.

    - `on`: True to start the maintenance, False to end it.
    - `drain`: True if the node's VMs must be moved to other nodes.
    - `leaving`: True if the node requests maintenance because it is leaving. This maintenance ends with a new daemon process.
    - `stay`: True if the VMs that this maintenance moves away, or has moved away, must not return.
    """

    level: ClassVar[int] = OLDEST_MEMBER
    node: NodeId
    on: bool = True
    drain: bool = False
    leaving: bool = False
    overcommit: bool = False
    stay: bool = False


@dataclass(frozen=True, slots=True)
class BalanceRequest:
    """Make at most `most` live migrations that mend rules and even out memory. 0 cancels those that have not begun."""

    level: ClassVar[int] = OLDEST_MEMBER
    most: int
    overcommit: bool = False


@dataclass(frozen=True, slots=True)
class FenceRequest:
    """Fence a lost node immediately, using its fence agents."""

    level: ClassVar[int] = OLDEST_MEMBER
    node: NodeId


@dataclass(frozen=True, slots=True)
class ServiceRequest:
    """Pause or resume the watching of service and database. If `paused` is None, all members forget their duties' failures."""

    level: ClassVar[int] = OLDEST_MEMBER
    paused: bool | None = None


@dataclass(frozen=True, slots=True)
class AcceptLossRequest:
    """Promote the best database server that answers, although a better one may exist."""

    level: ClassVar[int] = OLDEST_MEMBER


@dataclass(frozen=True, slots=True)
class DrillRequest:
    """Store the result of a drill. Without a `means`, clear the node's failures."""

    level: ClassVar[int] = OLDEST_MEMBER
    node: NodeId
    means: str = ""
    passed: bool = False
    at: str = ""
    text: str = ""


OperatorRequest = (
    ServiceRequest
    | AcceptLossRequest
    | StartRequest
    | StopRequest
    | RestartRequest
    | MoveRequest
    | CancelRequest
    | PolicyRequest
    | MaintenanceRequest
    | BalanceRequest
    | FenceRequest
    | ForgetRequest
    | DrillRequest
    | MirrorRequest
)
VmRequest = StartRequest | StopRequest | RestartRequest | MoveRequest | CancelRequest | PolicyRequest | ForgetRequest
FollowedRequest = (
    StartRequest | StopRequest | RestartRequest | MoveRequest | CancelRequest | MaintenanceRequest | BalanceRequest
)
"""The requests whose work continues after the grant, and whose result an operator can wait for."""
