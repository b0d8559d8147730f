"""`State` holds all data of one core. The core's packages do not import it: each sees only its scope."""

from dataclasses import dataclass

from corolistener.core.configuration.changes import InForce
from corolistener.core.configuration.local_file import LocalFile
from corolistener.core.mastership.role import Elected, Role
from corolistener.core.membership.group import Group
from corolistener.core.membership.lease import Lease
from corolistener.core.membership.processes import Processes
from corolistener.core.model.config import Config
from corolistener.core.model.levels import FIRST, OLDEST_MEMBER, REFUSES_SINCE
from corolistener.core.model.xapi import Guard
from corolistener.core.status.scope import StatusScope


@dataclass(slots=True, kw_only=True)
class State(StatusScope):
    """All data of one core.

    `in_force`, `changes`, `elected`, and the ledger in `replica` are equal on all members of a view. They are changed by
    delivered messages, and all members receive the same messages in the same order.
    """

    @classmethod
    def from_config(cls, config: Config) -> "State":
        """Return the state of a core that has just started."""
        me = config.me
        cluster = config.cluster
        lowest_level = OLDEST_MEMBER if config.protocol >= REFUSES_SINCE else FIRST  # the simulator also plays earlier levels
        return cls(
            config=config,
            group=Group(me, lowest_level=lowest_level),
            guard=Guard(detached=config.xapi is not None and config.xapi.shares_disk),
            processes=Processes(me, config.pid, lowest_level),
            lease=Lease(duration_ms=config.timing.lease_ms),
            in_force=InForce(cluster.id, cluster.nodes),
            local_file=LocalFile(me, cluster.id, cluster),
            elected=Elected(config.database),
            role=Role(serves_ms=max(config.timing.grace_ms, config.serving.announced_ms)),
        )
