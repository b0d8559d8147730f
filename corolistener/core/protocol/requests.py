"""Operator requests about VMs and nodes. Each class is the whole declaration of its request, and belongs to a union below.

- `level`: the protocol level that all members must have, or else the request is refused. It has no default, because an older
  master ignores what it does not know. If only a new field needs a new level, make `level` a property.
- `wire`: its form in ring messages.
- `verbs`, for a request about one VM: the daemon's verbs. The simulator's `order` gets the first, without its prefix.
"""

from dataclasses import dataclass, replace
from typing import ClassVar

from corolistener.core.model.levels import OLDEST_MEMBER
from corolistener.core.protocol.declarations import ControlVerb, WireForm
from corolistener.core.protocol.mirrors import MirrorRequest
from corolistener.errors import RequestRefused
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


def _force_if_blank(request: "StartRequest") -> "StartRequest":
    return replace(request, force=request.force or request.blank_state)


@dataclass(frozen=True, slots=True)
class StartRequest:
    """Start the VM on `node`, or on its previous node if `node` is 0.

    If `force` is True, start it even without the data that only its previous node has (core/placement/holds).
    If `overcommit` is True, `[vms] tolerate` does not refuse this request. Moves and maintenance have the same field.
    """

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(1, "name node force overcommit? blank_state?")
    verbs: ClassVar[tuple[ControlVerb, ...]] = (
        ControlVerb(
            "vm-start",
            options=("node", "force", "overcommit", "blank_state"),
            summary="start {vm}",
            description=(
                "Start `vm`. Optional: `wait_ms`, `node`, and `force`: true to start it without the data that only "
                "its node has. With `overcommit`: true, `[vms] tolerate` does not refuse the start. `blank_state`: "
                "true is like `force`, and also drops the copy of its firmware variables and TPM state."
            ),
            adjust=_force_if_blank,
        ),
    )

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
    wire: ClassVar[WireForm] = WireForm(2, "name force shutdown_ms?")
    verbs: ClassVar[tuple[ControlVerb, ...]] = (
        ControlVerb(
            "vm-stop",
            options=("force", "shutdown_ms"),
            summary="stop {vm}",
            description=(
                "Shut `vm` down. Optional: `wait_ms`, `shutdown_ms`: more time for the guest than "
                "`vms.shutdown_timeout_s`, and `force`: true to cut its power at once. Without that, the stop fails "
                "if the guest has not shut down in its time."
            ),
        ),
    )

    name: VmName
    force: bool = False
    shutdown_ms: int = 0


@dataclass(frozen=True, slots=True)
class RestartRequest:
    """Stop the VM like `StopRequest`, and start it again on its node. A VM that is off is only started."""

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(41, "name force overcommit shutdown_ms?")
    verbs: ClassVar[tuple[ControlVerb, ...]] = (
        ControlVerb(
            "vm-restart",
            options=("force", "overcommit", "shutdown_ms"),
            summary="restart {vm}",
            description=(
                "Stop `vm` like `vm-stop`, and start it again on its node. Optional: `wait_ms`, `shutdown_ms`, "
                "`force`, `overcommit`."
            ),
        ),
    )

    name: VmName
    force: bool = False
    overcommit: bool = False
    shutdown_ms: int = 0


def _refuse_shutdown_if_live(request: "MoveRequest") -> "MoveRequest":
    if request.live and (request.force or request.shutdown_ms):
        raise RequestRefused("bad-request", "force and shutdown_ms need live: false, because a live migration stops no guest")
    return request


@dataclass(frozen=True, slots=True)
class MoveRequest:
    """Move the VM to node `to`, or by default to the planner's choice. `live` selects live migration.

    `job` names a migration that a user has begun. Only libvirt's hook on the target asks for that.
    `force` and `shutdown_ms` are those of a `StopRequest`, for a move that is not live. A master of 0.8.0 ignores both.
    """

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(3, "name to live overcommit? job? force? shutdown_ms?")
    verbs: ClassVar[tuple[ControlVerb, ...]] = (
        ControlVerb(
            "vm-move",
            options=("to", "live", "overcommit", "force", "shutdown_ms"),
            summary="migrate {vm}",
            description=(
                "Move `vm` elsewhere. Optional: `wait_ms`, `overcommit`, the node `to`, and `live`: false to restart "
                "the VM there. Only then may it have the `shutdown_ms` and `force` of `vm-stop`."
            ),
            adjust=_refuse_shutdown_if_live,
        ),
    )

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
    wire: ClassVar[WireForm] = WireForm(39, "name stop?")
    verbs: ClassVar[tuple[ControlVerb, ...]] = (
        ControlVerb(
            "vm-cancel",
            options=(),
            summary="cancel the migration of {vm}",
            description="Abort the live migration of `vm`, so that it stays on its node. Optional: `wait_ms`.",
        ),
        ControlVerb(
            "vm-stop-cancel",
            options=(),
            summary="cancel the stop of {vm}",
            description="Withdraw the stop of `vm`. A guest that shuts down all the same stays off. Optional: `wait_ms`.",
            adjust=lambda request: replace(request, stop=True),
        ),
    )

    name: VmName
    stop: bool = False


@dataclass(frozen=True, slots=True)
class PolicyRequest:
    """Change the policy of a VM. The VM's node executes this request."""

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(4, "name policy")
    verbs: ClassVar[tuple[ControlVerb, ...]] = ()  # `vm-set` has a handler of its own

    name: VmName
    policy: Policy


@dataclass(frozen=True, slots=True)
class ForgetRequest:
    """Remove the VM from the ledger. The cluster no longer starts the VM, and its name can be reused."""

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(7, "name")
    verbs: ClassVar[tuple[ControlVerb, ...]] = (
        ControlVerb(
            "vm-forget",
            options=(),
            summary="forget {vm}",
            description="Remove the record of `vm`, and free its name. Refused while the VM may run.",
        ),
    )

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
    wire: ClassVar[WireForm] = WireForm(5, "node on drain leaving overcommit? stay?")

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
    wire: ClassVar[WireForm] = WireForm(37, "most overcommit")

    most: int
    overcommit: bool = False


@dataclass(frozen=True, slots=True)
class FenceRequest:
    """Fence a lost node immediately, using its fence agents."""

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(6, "node")

    node: NodeId


@dataclass(frozen=True, slots=True)
class ServiceRequest:
    """Pause or resume the watching of service and database. If `paused` is None, all members forget their duties' failures."""

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(12, "paused")

    paused: bool | None = None


@dataclass(frozen=True, slots=True)
class AcceptLossRequest:
    """Promote the best database server that answers, although a better one may exist."""

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(15, "")


@dataclass(frozen=True, slots=True)
class DrillRequest:
    """Store the result of a drill. Without a `means`, clear the node's failures."""

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(40, "node means passed at text")

    node: NodeId
    means: str = ""
    passed: bool = False
    at: str = ""
    text: str = ""


VmRequest = StartRequest | StopRequest | RestartRequest | MoveRequest | CancelRequest | PolicyRequest | ForgetRequest
OperatorRequest = (
    VmRequest
    | ServiceRequest
    | AcceptLossRequest
    | MaintenanceRequest
    | BalanceRequest
    | FenceRequest
    | DrillRequest
    | MirrorRequest
)
FollowedRequest = (
    StartRequest | StopRequest | RestartRequest | MoveRequest | CancelRequest | MaintenanceRequest | BalanceRequest
)
"""The requests whose work continues after the grant, and whose result an operator can wait for."""
