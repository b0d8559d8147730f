"""Defines the daemon's modes and their allowed transitions, and the phases of becoming master.

`scripts/draw-states` draws the tables in ARCHITECTURE.md from this module. core/invariants checks the modes of the core."""

from enum import Enum


class Mode(Enum):
    """The state of the daemon as a whole."""

    ADOPTING = "adopting"
    """The daemon has just started. It keeps any duties left by the previous daemon process until the master is known."""
    RUNNING = "running"
    LEAVING = "leaving"
    """The daemon was asked to stop. It releases everything, the service first, then sends `Farewell`. A daemon that has nothing
    to release may skip this mode."""
    LEFT = "left"
    BROKEN = "broken"
    """An invariant was violated. The daemon releases everything and makes no further decisions."""


class Phase(Enum):
    """This node's progress in becoming master (behaviour, "Becoming master, in this order").

    A phase is derived from the duties and controls nothing. Any phase may follow any other.
    """

    IDLE = "idle"
    RELEASING = "releasing"
    HOLDING = "holding-address"
    WAITING = "waiting-for-former-master"
    TAKING = "taking-database"
    STARTING = "starting-service"
    RELOCATING = "relocating"
    REWRITING = "rewriting-config"
    SETTLED = "settled"


MODES: dict[Mode, frozenset[Mode]] = {
    Mode.ADOPTING: frozenset({Mode.RUNNING, Mode.LEAVING, Mode.LEFT, Mode.BROKEN}),
    Mode.RUNNING: frozenset({Mode.LEAVING, Mode.LEFT, Mode.BROKEN}),
    Mode.LEAVING: frozenset({Mode.LEFT, Mode.BROKEN}),
    Mode.LEFT: frozenset(),
    Mode.BROKEN: frozenset(),
}
PHASES: dict[Phase, str] = {
    Phase.IDLE: "the node is not acting as master and holds no duties",
    Phase.RELEASING: "the node is not acting as master, but still holds a duty",
    Phase.HOLDING: "the node is acting as master; its first attempt to add the cloud IP has not finished",
    Phase.WAITING: "a former master may still be running the service",
    Phase.TAKING: "the service is moving to this node, which is taking over the database",
    Phase.STARTING: "the master is acquiring the service lock and starting the service",
    Phase.RELOCATING: "the master is acquiring the relocated lock",
    Phase.REWRITING: "the master is changing corosync.conf on all nodes",
    Phase.SETTLED: "the master holds all its duties, or is retrying those that failed",
}
