"""The VM witness: before a lost node is fenced, every member pings the node's VMs (docs/guide/fencing.md#the-vm-witness).

An answer holds the fence agents back, for at most `witness_hold_ms`. Silence proves nothing, so no other decision reads the
answers. Proofs that need no agent do not wait, and neither does an operator's request to fence.

The master asks in rounds. Every member records the end of the hold, so a new master does not start it again.

The witness adds about a second to the fencing of a dead node, or up to four if the name server or a member does not answer. In
a pair with fence agents alone, it can cost the master its head start. The other node then survives.
"""

from corolistener.core.fencing.scope import FencingScope, Hearing
from corolistener.core.membership import presence
from corolistener.core.model.addresses import ALIVE, UNKNOWN
from corolistener.core.model.health import WHY_MOST
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import Multicast, PingVms
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import PingRequest, PingResult
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, NodeId, Ticket, VmName

ROUND_MS = 4000
"""How long the master waits for the members' results. A member without a result has heard no VM."""
AGAIN_MS = 1000
"""The shortest time between two rounds."""


def check_agents_must_wait(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether the fence agents of a lost node must wait. Call this on the master, just before an agent would run."""
    hold_ms = s.config.vms.witness_hold_ms
    if not hold_ms or node in s.fencing.requested or not _vms_to_ping(s, node):
        return False
    hearing = s.hearings.setdefault(node, Hearing(Instant(now + hold_ms)))
    if hearing.over:
        return False
    if now >= hearing.until:
        hearing.over = True
        s.out.log(NoteCode.WITNESS_OVERRULED, node=node, alive=len(_answering_vms(s, hearing)), hold_ms=hold_ms)
    elif hearing.asked_at is None:
        _start_round(s, node, hearing, now)
    elif hearing.awaited.isdisjoint(s.group.present) or now >= hearing.asked_at + ROUND_MS:
        _end_round(s, node, hearing, now)
    return not hearing.over


def _end_round(s: FencingScope, node: NodeId, hearing: Hearing, now: Instant) -> None:
    """End a round: ask again if a VM has answered, else release the agents."""
    assert hearing.asked_at is not None
    hearing.results = {member: each for member, each in hearing.results.items() if member not in hearing.awaited}
    if alive := _answering_vms(s, hearing):
        s.log_if_changed(f"witness-{node}", NoteCode.WITNESS_HOLDS, node=node, alive=len(alive), vm=min(alive))
        if now >= hearing.asked_at + AGAIN_MS:
            _start_round(s, node, hearing, now)
        return
    hearing.over = True
    results = [each for _, each in sorted(hearing.results.items())]
    unknown = [vm for vm in _vms_to_ping(s, node) if all(vm.name in each.unknown for each in results)]
    why = next((each.why for each in results if each.why), "")
    s.out.log(NoteCode.WITNESS_SILENT, node=node, vms=len(_vms_to_ping(s, node)), unknown=len(unknown), why=why)


def _start_round(s: FencingScope, node: NodeId, hearing: Hearing, now: Instant) -> None:
    hearing.asked_at = now
    hearing.awaited = set(s.group.present)
    s.out.emit(Multicast(PingRequest(node, hearing.until - now)))


def on_ping_message(s: FencingScope, sender: NodeId, message: PingRequest | PingResult, now: Instant) -> None:
    """Ping the VMs that the master asks about, or record a member's result."""
    if isinstance(message, PingRequest):
        asked = s.hearings.setdefault(message.node, Hearing(Instant(now + message.left_ms)))
        if asked.ticket is None:
            asked.ticket = s.out.new_ticket(Owner.VM_WITNESS)
            s.out.emit(PingVms(asked.ticket, message.node, _vms_to_ping(s, message.node)))
    elif (hearing := s.hearings.get(message.node)) is not None:
        hearing.results[sender] = message
        hearing.awaited.discard(sender)


def on_ping_finished(s: FencingScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Send this node's result. If the ping itself has failed, all VMs are unknown. Return False for a stale ticket."""
    node = next((node for node, each in s.hearings.items() if each.ticket == ticket), None)
    if node is None:
        return False
    s.hearings[node].ticket = None
    found = dict(outcome.facts) if outcome.result is Result.DONE else {}
    names = [vm.name for vm in _vms_to_ping(s, node)]
    alive, unknown = (tuple(name for name in names if found.get(name, UNKNOWN) == sign) for sign in (ALIVE, UNKNOWN))
    if s.group.has_view:
        s.out.emit(Multicast(PingResult(node, alive, unknown, outcome.why[:WHY_MOST])))
    return True


def _vms_to_ping(s: FencingScope, node: NodeId) -> tuple[Vm, ...]:
    """Return the VMs that can answer only from this node. A moving VM may already run on its other node."""
    rows = (row for row in s.replica.ledger.placements_on(node) if row.on and not row.to and not row.frozen)
    return tuple(sorted((row.vm for row in rows), key=lambda vm: vm.name))


def _answering_vms(s: FencingScope, hearing: Hearing) -> set[VmName]:
    return {name for member, each in hearing.results.items() if member in s.group.present for name in each.alive}


def drop_ended_hearings(s: FencingScope) -> None:
    """Drop the hearings of nodes that are back, or proven to run nothing."""
    for node in [node for node in s.hearings if presence.is_present(s, node) or s.replica.ledger.proof_about(node) is not None]:
        del s.hearings[node]
        s.out.told.pop(f"witness-{node}", None)


def next_deadlines(s: FencingScope) -> list[Instant]:
    """Return when holds and rounds end, and when the next rounds are due."""
    open_ = [each for each in s.hearings.values() if not each.over]
    rounds = [Instant(each.asked_at + ms) for each in open_ if each.asked_at is not None for ms in (AGAIN_MS, ROUND_MS)]
    return [*rounds, *(each.until for each in open_)]


def why_agents_wait(s: FencingScope, node: NodeId) -> str:
    """Return for operators why the witness holds back the fence agents of a node; '' if it does not."""
    hearing = s.hearings.get(node)
    if hearing is None or hearing.over or s.pace.last_step >= hearing.until or not (alive := _answering_vms(s, hearing)):
        return ""
    name = presence.node_name(s, node)
    verb = "answers" if len(alive) == 1 else "answer"
    answer = f"{len(alive)} of its VMs {verb}"
    if node in s.group.ring_nodes:
        return f"{name} has no working daemon but {answer}"
    return f"{name} is not in the ring but {answer}: network partition?"


def remaining_delay_ms(s: FencingScope, node: NodeId, now: Instant) -> int:
    """Return for how long the witness may still hold back the fence agents of a node; 0 if it does not hold them."""
    return max(0, s.hearings[node].until - now) if why_agents_wait(s, node) else 0
