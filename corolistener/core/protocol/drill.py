"""The messages and the state of `corolistener drill` (core/drill/orders)."""

from dataclasses import dataclass

from corolistener.core.model.later import OpenEnum
from corolistener.ids import Instant, NodeId

MARK = ("drill", "true")
"""The field in the `later` of a maintenance that ends with the drill."""


class DrillStep(OpenEnum):
    """What the command asks of the drilled node."""

    WAIT = "wait"
    PREPARE = "prepare"
    """Write the caches out, and hold a lock on each share. The next two steps include that."""
    STARVE = "starve"
    AGENT = "agent"
    """The command may be running a fence agent."""
    END = "end"


@dataclass(frozen=True, slots=True)
class DrillOrder:
    """The command's order, which lapses unless it is repeated. `token` names the command. Only the boot `boot` obeys."""

    node: NodeId
    token: str
    step: DrillStep
    boot: str = ""


@dataclass(frozen=True, slots=True)
class DrillEcho:
    """The drilled node's sign of life, with the order that it has heard last.

    - `why`: why it does not obey, or not yet.
    - `starved_ms`: the time since its last feed; 0 unless it starves its watchdog.
    - `locked`: the directories in which it holds a lock.
    """

    order: DrillOrder
    why: str
    watchdog_ms: int
    starved_ms: int
    locked: tuple[str, ...]


@dataclass(slots=True)
class Drill:
    """The last drill that this node has heard of.

    - `order`, `sender`, `heard_at`: the last order. `live`: False once it has lapsed or ended.
    - `echo`, `echo_at`: the last echo.
    - `locked`, `starves`, `said_at`: only on the drilled node. `locked` is None until it is prepared.
    """

    order: DrillOrder | None = None
    sender: NodeId = NodeId(0)
    heard_at: Instant = Instant(0)
    live: bool = False
    echo: DrillEcho | None = None
    echo_at: Instant = Instant(0)
    locked: tuple[str, ...] | None = None
    starves: bool = False
    said_at: Instant = Instant(0)

    @property
    def node(self) -> NodeId | None:
        """The node that is being drilled."""
        return self.order.node if self.order is not None and self.live else None

    @property
    def struck(self) -> tuple[NodeId, ...]:
        """The node, if it may be down by the drill. The cluster then treats it like a node with VMs."""
        if self.order is not None and self.live and self.order.step in (DrillStep.STARVE, DrillStep.AGENT):
            return (self.order.node,)
        return ()
