"""Virtual fence agents: programs that switch a machine off over a separate network, which stays up during partitions.

An agent can fail or hang. It can also switch the machine off and then time out. If an agent returns DONE, the machine is off.
The only exception is the fault `node-misjudged` (sim/faults/operator_errors).
"""

from collections.abc import Callable
from enum import Enum

from corolistener.core.protocol.events import Outcome, Result
from corolistener.engine.ports import Cancel, Finish
from corolistener.ids import NodeId
from corolistener.sim.heap import Chance, Heap

AGENT_MS = (1500, 200, 9000)
TIMES_OUT_MS = 20_000
SENT_MS = 300
"""A command that an agent has sent this long before its end is carried out, even if the agent's machine goes off meanwhile."""
LATE_MS = 4000
"""If a fence agent reports success too early, the machine is really switched off this many ms later."""


class Manner(Enum):
    """How the agent for a machine behaves."""

    WORKS = "works"
    FAILS = "fails"
    HANGS = "hangs"
    TIMES_OUT = "times-out"
    """The machine is switched off, but the agent receives no answer and reports a failure."""


class Agent:
    """The fence agent for one machine."""

    def __init__(self, node: NodeId, heap: Heap, chance: Chance, switch_off: Callable[[], None]) -> None:
        self.node = node
        self.heap = heap
        self.chance = chance
        self.switch_off = switch_off
        self.manner = Manner.WORKS
        self.latency_ms: int | None = None
        self.reports_early: Callable[[], bool] = lambda: False

    def start(self, alive: Callable[[], bool], finish: Finish) -> Cancel:
        """Run the fence agent once, and return a function that cancels the run.

        The callback `alive` returns whether the machine that runs the agent is still up. A cancelled agent may still switch its
        target off.
        """
        over = sent = False
        manner = self.manner

        def send_command() -> None:
            nonlocal sent
            sent = alive()

        def finish_run() -> None:
            nonlocal over
            if over or not alive():
                if sent and not over and manner is Manner.WORKS:
                    self.switch_off()
                return
            over = True
            match manner:
                case Manner.FAILS:
                    finish(Outcome(Result.FAILED, "exit 1: connection refused"))
                case Manner.WORKS if self.reports_early():
                    self.heap.after(LATE_MS, self.switch_off)
                    finish(Outcome(Result.DONE))
                case Manner.WORKS:
                    self.switch_off()
                    finish(Outcome(Result.DONE))
                case Manner.TIMES_OUT:
                    self.switch_off()
                    self.heap.after(TIMES_OUT_MS, lambda: finish(Outcome(Result.FAILED, "exit 1: timed out")))
                case Manner.HANGS:
                    pass

        def cancel() -> None:
            nonlocal over
            if not over and manner in (Manner.WORKS, Manner.TIMES_OUT) and self.chance.happens(0.5):
                self.heap.after(0, self.switch_off)
            over = True

        if manner is not Manner.HANGS:
            wait = self.latency_ms if self.latency_ms is not None else self.chance.draw_between(*AGENT_MS)
            self.heap.after(max(0, wait - SENT_MS), send_command)
            self.heap.after(wait, finish_run)
        return cancel
