"""Checks the moves that nothing forces (safety rule 37). It does not use the core's planner, gate or marks."""

from collections import Counter

from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.protocol.messages import Append, Message
from corolistener.core.recovery import agenda
from corolistener.core.state import State
from corolistener.ids import NodeId, VmName
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.checkers.vms import capacity
from corolistener.sim.world import accounts

ATTEMPTS_MOST = 3
Arrangement = frozenset[tuple[VmName, NodeId]]


class VoluntaryChecker(VmRule):
    """Checks each move when a master decides it. A move is voluntary if it comes with a change of the agenda.

    - `views`: for each node, its daemon and members, and since when it has had them.
    - `disturbed`: changes with each fault, request and forced move. The next two records begin anew then.
    - `arrangements`: where all VMs were at each automatic move.
    - `attempts`: how often each VM has tried to leave its node.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.views: dict[NodeId, tuple[object, int]] = {}
        self.disturbed: object = None
        self.forced = 0
        self.arrangements: list[Arrangement] = []
        self.attempts = Counter[tuple[VmName, NodeId]]()

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        for node, s in able.items():
            view = self.world.daemons[node], s.group.present
            if node not in self.views or self.views[node][0] != view:
                self.views[node] = view, self.world.heap.now
        return None

    def check_message_decided(self, node: NodeId, message: Message) -> str | None:
        if not isinstance(message, Append):
            return None
        s = self.world.daemons[node].pump.core.state
        ledger = s.replica.ledger
        rows = message.rows
        known = [(ledger.placements[row.vm.name], row) for row in rows.placed if row.vm.name in ledger.placements]
        begun = [row for before, row in known if row.to and not before.to]
        if why := next(filter(None, map(_check_target_allowed, begun)), None):
            return why
        if not any((each.kind, each.key) == agenda.KEY for each in rows.extras):
            self.forced += bool(begun) or any(not before.to and before.node != row.node for before, row in known)
            return None
        return self._check_voluntary_moves(s, begun) if begun else None

    def _check_voluntary_moves(self, s: State, begun: list[Placed]) -> str | None:
        ledger = s.replica.ledger
        why = self._check_no_urgent_work(s) or _check_moves_are_live(begun) or _check_group_moves_together(ledger, begun)
        if why is None and not agenda.agenda_of(ledger).by:
            why = self._check_hold_off_passed(s.me) or self._check_no_oscillation(ledger, begun)
        return why and f"{begun[0].vm.name} is moved to node {begun[0].to} voluntarily, {why}"

    def _check_no_urgent_work(self, s: State) -> str | None:
        ledger = s.replica.ledger
        members = s.group.present
        if ledger.panic is not None or ledger.moving:
            return "during a panic or another move"
        lost = [row for _, row in sorted(ledger.placements.items()) if row.on and not row.frozen and row.node not in members]
        owed = [row for row in lost if accounts.current_proof(ledger, row.node) is None or self._can_master_place(s, row)]
        return f"while {owed[0].vm.name} is on a node that is not a member" if owed else None

    def _can_master_place(self, s: State, row: Placed) -> bool:
        """Return whether the master can place this lost VM. A manager that relocates VMs chooses by itself."""
        if self.world.options.serving.relocates:
            return False
        return bool(capacity.find_member_with_room(self.vm_world, s.group.present, s.replica.ledger, row))

    def _check_hold_off_passed(self, node: NodeId) -> str | None:
        calm_ms = self.world.heap.now - self.views[node][1]
        early = calm_ms < self.vm_world.options.voluntary.hold_off_ms * 0.9  # clocks drift, and `check_cluster` may be late
        return f"only {calm_ms} ms after the members have changed" if early else None

    def _check_no_oscillation(self, ledger: Ledger, begun: list[Placed]) -> str | None:
        disturbed = len(self.world.struck), self.world.requests, self.forced
        if disturbed != self.disturbed:
            self.disturbed = disturbed
            self.arrangements = []
            self.attempts = Counter()
        now = frozenset((name, row.node) for name, row in ledger.placements.items() if row.on)
        self.arrangements.append(now)
        names = {row.vm.name for row in begun}
        if frozenset((name, begun[0].to if name in names else at) for name, at in now) in self.arrangements:
            return "which restores an earlier placement of all VMs: it swings"
        self.attempts = Counter({place: count for place, count in self.attempts.items() if place in now})
        self.attempts.update((row.vm.name, row.node) for row in begun)
        return f"after {ATTEMPTS_MOST} failures" if max(self.attempts.values()) > ATTEMPTS_MOST else None


def _check_target_allowed(row: Placed) -> str | None:
    allowed = row.vm.nodes is None or row.to in row.vm.nodes
    return None if allowed else f"{row.vm.name} is moved to node {row.to}, where it may not run"


def _check_moves_are_live(begun: list[Placed]) -> str | None:
    return None if all(row.live for row in begun) else "by a restart"


def _check_group_moves_together(ledger: Ledger, begun: list[Placed]) -> str | None:
    """Return a violation if a move leaves a VM of its `together` group behind. VmChecker checks `apart` and the capacity, for
    all moves."""
    names = {row.vm.name for row in begun}
    groups = frozenset[str]().union(*(row.vm.together for row in begun))
    others = (row for name, row in sorted(ledger.placements.items()) if row.on and name not in names)
    left = [row.vm.name for row in others if row.vm.together & groups and row.node != begun[0].to]
    return f"without {left[0]} of its group" if left else None
