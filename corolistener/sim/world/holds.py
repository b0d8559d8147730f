"""Drives the keepers' real rule (core/model/hold/rule) on the virtual corosync.

The beats have an order of their own, because nothing relies on their order among the daemons' messages. Their delays have dice
of their own, so that a seed draws the same faults with and without holds.
"""

from collections.abc import Callable
from functools import partial

from corolistener.core.model.hold.drift import Drift
from corolistener.core.model.hold.records import Beat
from corolistener.core.model.hold.rule import Hold, Surroundings
from corolistener.ids import NodeId
from corolistener.sim.corosync.process import Corosync
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.corosync.totem import LAG_MS
from corolistener.sim.heap import Chance
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world.nodes import Nodes

HUNG = "hold"
"""In `Machine.hung`: the keeper takes no turns for its hold."""
POLL_MS = 500

Survey = Callable[[NodeId, Drift], Drift]


class Holds:
    """The keepers of all machines. `feed` feeds a node's watchdog. `survey` compares its VMs with the ledger.

    The `listeners` get each beat that a ring carries: the ring, the sender, and whether it asks to hold.
    """

    def __init__(self, world: Nodes, seed: int | None, feed: Callable[[NodeId], None], survey: Survey) -> None:
        self.world = world
        self.chance = Chance(seed)
        self.feed = feed
        self.survey = survey
        self.listeners: list[Callable[[Ring, NodeId, bool], None]] = []
        self.keepers = {node: HoldingKeeper(self, machine) for node, machine in world.machines.items()}

    def wake_keeper(self, node: NodeId) -> None:
        """Give a keeper a turn soon, because its permit or its ring has changed."""
        keeper = self.keepers[node]
        if keeper.is_needed:
            keeper.schedule_turn(self.world.heap.now + self.chance.draw_between(*LAG_MS))

    def send_beat(self, ring: Ring, sender: NodeId, beat: Beat) -> bool:
        """Pass a beat to the keepers in a ring. Return False if the ring carries nothing now."""
        if ring.held or ring.lost is not None or not self.world.totem.is_ring_intact(ring):
            return False
        for listener in self.listeners:
            listener(ring, sender, beat.holds)
        for node in ring.nodes:
            if self.keepers[node].ring is ring:
                self.keepers[node].inbox.append((sender, beat))
                self.wake_keeper(node)
        return True


class HoldingKeeper:
    """The part of one keeper that holds. `hold` is None while the keeper is dead, and `ring` while it is in no group."""

    def __init__(self, holds: Holds, machine: Machine) -> None:
        self.holds = holds
        self.world = holds.world
        self.machine = machine
        self.hold: Hold | None = None
        self.corosync: Corosync | None = None
        self.ring: Ring | None = None
        self.inbox: list[tuple[NodeId, Beat]] = []
        self.unsent: Beat | None = None
        self.wake_at: int | None = None
        self.feed_at = 0

    @property
    def is_needed(self) -> bool:
        permit = self.machine.permit
        return self.hold is not None or (permit is not None and permit.beat_ms > 0)

    def drop_process_state(self) -> None:
        self.hold = None
        self.corosync = None
        self.ring = None
        self.unsent = None
        self.inbox.clear()

    def schedule_turn(self, when: int) -> None:
        if self.wake_at is None or when < self.wake_at:
            self.wake_at = when
            self.world.heap.at(when, partial(self._on_timer, when))

    def _on_timer(self, when: int) -> None:
        if when != self.wake_at:
            return
        self.wake_at = None
        if not self.is_needed:
            return
        if not self.machine.keeper:
            self.drop_process_state()
        elif not self.machine.frozen and HUNG not in self.machine.hung:
            self.hold = self.hold or Hold(self.machine.id, self.machine.hold)
            self._take_turn(self.hold)
        self.schedule_turn(when + POLL_MS)

    def _take_turn(self, hold: Hold) -> None:
        machine = self.machine
        now = self.world.clock(machine.id)
        hold.update_surroundings(Surroundings(machine.permit, bool(machine.deadline) and (machine.service or machine.primary)))
        before = hold.drift_to_survey(now)
        hold.on_survey_result(None if before is None else self.holds.survey(machine.id, before), now)
        for sender, beat in self.inbox:
            hold.on_beat_delivered(sender, beat, now)
        self.inbox.clear()
        self._track_corosync_and_ring(hold)
        self.unsent = self.unsent or hold.take_due_beat(now)
        if self.ring is not None and self.unsent is not None and self.holds.send_beat(self.ring, machine.id, self.unsent):
            self.unsent = None
        machine.hold = hold.report
        if hold.may_feed_watchdog(now) and self.world.heap.now >= self.feed_at:
            self.feed_at = self.world.heap.now + POLL_MS
            self.holds.feed(machine.id)
        if (due := hold.next_beat_at()) is not None and due > now:
            self.schedule_turn(self.world.simulated_time_of(machine.id, due))

    def _track_corosync_and_ring(self, hold: Hold) -> None:
        corosync = self.world.totem.nodes.get(self.machine.id)
        if self.corosync is not None and self.corosync is not corosync:
            hold.on_corosync_lost()
            self.ring = None
        self.corosync = corosync
        if corosync is not None and corosync.ring is not self.ring:
            self.ring = corosync.ring
            self.unsent = None
            hold.on_new_ring(corosync.ring.id.seq, self.world.clock(self.machine.id))
