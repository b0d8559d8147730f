"""The master's answers to `mirror offline` and `mirror verify`, and the part of `mirror repair` that ends an upkeep."""

from dataclasses import replace

from corolistener.core.membership import presence
from corolistener.core.mirrors import mirror_state, scrub_schedule
from corolistener.core.model.mirrors import Mirror, MirrorStage
from corolistener.core.model.rows import NO_NODE
from corolistener.core.model.upkeep import ScrubStage, Upkeep
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.ids import NodeId


def upkeep_after_request(s: OperatorsScope, row: Mirror, request: MirrorRequest) -> Upkeep:
    """Return the mirror's upkeep after a request. Raises Refusal."""
    found = mirror_state.upkeep_of(s, row)
    match request.verb:
        case MirrorVerb.OFFLINE:
            return _with_copy_offline(s, row, found, request.node)
        case MirrorVerb.VERIFY:
            return _with_scrub_requested(s, row, found)
        case MirrorVerb.CANCEL_VERIFY if found.scrub is not ScrubStage.IDLE:
            return scrub_schedule.upkeep_after_scrub(s, row, found, "")
        case MirrorVerb.REPAIR | MirrorVerb.DISCARD if mirror_state.is_resync_held_up(s, row):
            return replace(found, offline=NO_NODE, retries=found.retries + 1)
        case _:
            return found


def _with_copy_offline(s: OperatorsScope, row: Mirror, found: Upkeep, node: NodeId) -> Upkeep:
    name = presence.node_name(s, node)
    if node not in row.hosts:
        raise Refusal("refused", f"{name} has no copy of {row.name}")
    if row.stage is not MirrorStage.READY:
        raise Refusal("refused", f"{row.name} is unfinished; repeat the command that creates it")
    if found.offline == node:
        return found
    other = presence.node_name(s, row.peer_of(node))
    if found.offline or not mirror_state.is_copy_current(s, row, row.peer_of(node)):
        raise Refusal("refused", f"{other} has no current copy of {row.name} to go on with; see `corolistener status`")
    if node in mirror_state.hosts_allowed_primary(s, row):
        user = mirror_state.vm_using_mirror(s, row)
        remedy = f"repeat the command that has created it on {other}" if user is None else f"move {user.vm.name} to {other}"
        raise Refusal("refused", f"{row.name} is in use on {name}; {remedy} first")
    if mirror_state.copy_state(s, row, node).primary:
        raise Refusal("refused", f"{row.name} is still open on {name}; `corolistener status` names the program")
    return replace(found, offline=node, offline_when_blank=mirror_state.has_no_volume(s, row, node))


def _with_scrub_requested(s: OperatorsScope, row: Mirror, found: Upkeep) -> Upkeep:
    if found.scrub is not ScrubStage.IDLE:
        return found
    if not mirror_state.is_mirror_whole(s, row):
        why = f"{row.name} can be verified only while both copies are current, and it does not grow"
        raise Refusal("refused", f"{why}; see `corolistener status`")
    return replace(found, scrub=ScrubStage.WANTED, scrubs=found.scrubs + 1)
