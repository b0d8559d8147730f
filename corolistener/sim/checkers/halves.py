"""Checks that the surviving half of a cluster goes on alone if it can know that the other half has not (safety rule 25).

From then on it is a working majority, and sim/checkers/progress checks its work. sim/checkers/vms checks that the ledger's
history never splits.
"""

from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.health import MET_MS, Health
from corolistener.sim.checkers.progress import LOOK_MS, TASK_MS
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.world import World


class Half(Health):
    """Tracks a quorate half whose daemons are all `current`: they were in a working majority, and have kept their lease."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.current: set[Daemon] = set()

    def _is_working_majority(self, there: dict[NodeId, Daemon]) -> bool:
        every = accounts.current_voters(self.world)
        half = 2 * every.total_votes_of(there) == every.total_votes_of(every.nodes) and self.current.issuperset(there.values())
        return half and self._is_quorate_and_unhindered(there) and not accounts.can_commit(self.world, there)

    def can_commit(self) -> bool:
        return True


class HalfChecker(VmRule):
    """Checks the deadline of a half's first commit: the last proof about the other half, and the slave's delay."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.half = Half(self.world)
        self.next_at = 0
        self.half.met = records.health.met

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        world = self.world
        half = self.half
        now = self.world.heap.now
        if not world.options.two_node and not world.options.quorum.device:
            return None
        half.current = {each for each in half.current if each.alive and each.pump.core.state.lease.ends is not None}
        if now < self.next_at:
            return None
        self.next_at = now + LOOK_MS
        self._add_current_daemons()
        half.update_records()
        return self._check_half_goes_on_in_time()

    def _check_half_goes_on_in_time(self) -> str | None:
        world = self.world
        half = self.half
        now = self.world.heap.now
        times = [half.provable_at(node) for node in world.machines if half.members and not half.is_in_working_majority(node)]
        if not times or None in times:
            return None
        if now > max(filter(None, times)) + world.options.timing.slave_delay_ms + TASK_MS:
            return f"nodes {sorted(half.members)} do not go on alone, although they have worked since {half.since} ms"
        return None

    def _add_current_daemons(self) -> None:
        world = self.world
        half = self.half
        whole = self.records.health
        if whole.steady_ms() > MET_MS and whole.can_commit():
            half.current |= set(whole.members.values())
        if world.options.quorum.arbiter:  # the disk gives a lease only to a half that is current
            half.current |= {each for each in world.daemons.values() if each.pump.core.state.lease.ends is not None}
