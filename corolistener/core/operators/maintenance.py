"""The master's answer to `maintenance`, `drain` and the request of a node that shuts down."""

from dataclasses import replace

from corolistener.core.hold.hold_status import holds_endangered_by_loss
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies
from corolistener.core.model.later import Later
from corolistener.core.model.rows import EMPTY, Maintenance, Rows
from corolistener.core.operators.overcommit import Admission
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol.drill import MARK
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.requests import MaintenanceRequest
from corolistener.core.recovery import home_marks
from corolistener.core.recovery.planning import DRAIN_ATTEMPTS


def decide_request(s: OperatorsScope, request: MaintenanceRequest, by: str, admission: Admission) -> Rows:
    """Return the change that begins or ends the maintenance of a node. Raises Refusal."""
    node = request.node
    peer = s.group.peers.get(request.node)
    if s.nodelist_entry(node) is None and node not in s.replica.ledger.maintenance:
        raise Refusal("unknown-node", f"no node of the nodelist has the id {node}")
    if request.leaving and peer is None:
        return EMPTY  # the node has left. If its daemon is only restarting, maintenance that started now would never end
    if not request.on:
        return _end_maintenance(s, request, by)
    incarnation = peer.incarnation if request.leaving and peer is not None else ""
    found = s.replica.ledger.maintenance.get(node)
    if request.leaving and found is not None and not found.incarnation:
        # The node shuts down during an operator's maintenance. The row gets no incarnation, so that it outlasts the reboot.
        s.planning.mark_node_leaving(found.node, incarnation)
        if request.drain and not found.drained:
            return Rows(maintenance=(replace(found, drained=True),))
        return EMPTY
    admission.check_maintenance(request)
    if held := holds_endangered_by_loss(s, {node}):
        danger = f"a shutdown of {presence.node_name(s, node)} would reset the held {presence.format_node_names(s, held)}"
        admission.add_warning(f"{danger}, and stop the VMs there: repair the daemon first")
    admission.add_warning(dependencies.why_host_must_stay_on(s, node))
    for name in s.replica.ledger.at.get(node, ()):
        s.planning.cancel_back_off(name, DRAIN_ATTEMPTS if request.drain else 1)
    s.out.log(NoteCode.MAINTENANCE, node=node, drained=request.drain, by=by)
    return Rows(maintenance=(Maintenance(node, request.drain, by, incarnation, _maintenance_marks(s, request)),))


def _maintenance_marks(s: OperatorsScope, request: MaintenanceRequest) -> Later:
    marks = []
    if s.drill.node == request.node and request.node not in s.replica.ledger.maintenance:
        marks.append(MARK)
    if request.stay:
        marks.append(home_marks.STAY)
    return tuple(marks)


def _end_maintenance(s: OperatorsScope, request: MaintenanceRequest, by: str) -> Rows:
    """The maintenance of a shutdown ends by itself. So `stay` is also accepted after it, while VMs wait to return."""
    node = request.node
    staying = home_marks.without_homes(home_marks.vms_away_from(s, node)) if request.stay else ()
    if node in s.replica.ledger.maintenance:
        s.out.log(NoteCode.READMITTED, node=node, by=by)
    elif not staying:
        raise Refusal("not-in-maintenance", f"{presence.node_name(s, node)} is not in maintenance")
    return Rows(placed=staying, recalled=(node,))
