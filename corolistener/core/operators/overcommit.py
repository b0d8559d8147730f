"""Which requests `[vms] tolerate` applies to, and what an objection does to them. core/status/tolerance makes the objection.

A request that brings a VM back or empties a failing node is never checked: the reserve exists for such cases.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from corolistener.core.fencing import proofs
from corolistener.core.membership import presence
from corolistener.core.model.rows import Maintenance, Placed, Rows
from corolistener.core.operators.pending import Objection, Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import storage
from corolistener.core.placement.current_layout import cluster_layout
from corolistener.core.placement.layout import Layout
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import RequestForwarded
from corolistener.core.protocol.requests import (
    MaintenanceRequest,
    MoveRequest,
    RestartRequest,
    StartRequest,
)
from corolistener.ids import NodeId, VmName

Judge = Callable[[Rows], Objection | None]


class Admission:
    """The last check of one request. Its methods raise Refusal. `warning`: the objection, if there was one."""

    def __init__(self, s: OperatorsScope, message: RequestForwarded, judge: Judge) -> None:
        self._s = s
        self._message = message
        self._judge = judge
        self.warning = ""

    def check_start(self, before: Placed, row: Placed) -> None:
        """Check the start of a VM that was off."""
        if not before.on:
            self._check_change(Rows(placed=(row,)), f"{row.vm.name} is not started")

    def check_move(self, row: Placed, to: NodeId, companions: Sequence[Placed] = ()) -> None:
        """Check a move, unless the VM's storage has failed or its node shuts down."""
        closed = self._s.replica.ledger.maintenance.get(row.node)
        if not storage.failures_affecting_vm(self._s, row.vm, row.node) and not (closed is not None and closed.incarnation):
            change = Rows(placed=tuple(replace(each, to=to) for each in (row, *companions)))
            self._refuse_or_warn(_crowding_objection(self._s, change) or self._judge(change), f"{row.vm.name} is not moved")

    def check_maintenance(self, request: MaintenanceRequest) -> None:
        """Check the start of a maintenance, unless the node shuts down or a storage of its VMs has failed."""
        if not request.leaving and not storage.stranded_vms(self._s, request.node):
            closed = Maintenance(request.node, request.drain, "", "")
            self._check_change(
                Rows(maintenance=(closed,)), f"{presence.node_name(self._s, request.node)} is not put into maintenance"
            )

    def add_warning(self, why: str) -> None:
        """Add a warning to the grant."""
        self.warning = "; ".join(filter(None, (why, self.warning)))

    def _check_change(self, change: Rows, refused: str) -> None:
        self._refuse_or_warn(self._judge(change), refused)

    def _refuse_or_warn(self, found: Objection | None, refused: str) -> None:
        request = self._message.body
        if found is None:
            return
        self.warning = found.why
        overruled = isinstance(request, StartRequest | RestartRequest | MoveRequest | MaintenanceRequest) and request.overcommit
        if found.binding and not overruled:
            raise Refusal("overcommit", f"{refused}: {found.why}; --overcommit does it anyway")
        self._s.out.log(NoteCode.OVERCOMMITTED, why=found.why, by=self._message.by)


def _crowding_objection(s: OperatorsScope, change: Rows) -> Objection | None:
    """Return an objection if the change takes the only room of a VM whose node is lost."""
    if not proofs.nodes_awaiting_recovery(s):
        return None
    crowded = sorted(_lost_vms_without_room(cluster_layout(s, change)) - _lost_vms_without_room(cluster_layout(s)))
    if not crowded:
        return None
    why = f"it would take the only room of {crowded[0]}, whose node is lost"
    return Objection(why, s.config.vms.refuses_overcommit, caused=True)


def _lost_vms_without_room(layout: Layout) -> set[VmName]:
    _, plan = layout.after_relocating(vm for vm, node in layout.vms if node in layout.absent)
    return {each.vm.name for each in plan.owed}
