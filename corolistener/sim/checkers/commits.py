"""Checks that no promotion loses a commit that a standby has confirmed, unless an operator has accepted that."""

from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Rule


class CommitChecker(Rule):
    """Judges by the data of the servers (sim/world/databases)."""

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        found = self.world.databases
        if found is not None and found.sync and found.lost:
            return f"a promotion has lost {found.lost} confirmed commits under synchronous replication"
        return None
