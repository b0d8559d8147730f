"""Checks that the passes which a core skips (core/pass_gate) would have had nothing to do.

The pass runs on a copy of the core's state. A story asks for this check with `nodes 3 repeats=200`.
"""

from corolistener.core import pass_gate
from corolistener.core.machine import Core
from corolistener.core.protocol.actions import Action, BeatDisk, FeedWatchdog, Multicast, SetDeadline, SetPermit
from corolistener.core.protocol.events import TimePassed
from corolistener.core.protocol.messages import Heartbeat
from corolistener.core.state import State
from corolistener.engine.journal import copy_state
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, Rule


class PassChecker(Rule):
    """Repeats one of `Options.repeats` skipped passes on a copy of the state. `seen`: each core's step at the last look."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.seen: dict[NodeId, int] = {}
        self.skipped = 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        every = self.world.options.repeats
        for node, s in able.items() if every else ():
            before = self.seen.get(node)
            self.seen[node] = self.world.daemons[node].pump.steps
            if before == self.seen[node] or not pass_gate.may_skip_pass(s, s.pace.last_step):
                continue
            self.skipped += 1
            if self.skipped % every == 0 and (work := _actions_of_repeated_pass(s)):
                return f"a skipped pass had work to do; node {node}: {work}"
        return None


def _actions_of_repeated_pass(s: State) -> list[Action]:
    core = Core(s.config)
    core.state = copy_state(s)
    core.state.pace.allowed_at = s.pace.last_step
    core.state.pace.last_pass_was_idle = False
    return [each for each in core.step(TimePassed(), s.pace.last_step) if not _is_periodic(each)]


def _is_periodic(action: Action) -> bool:
    if isinstance(action, Multicast):
        return isinstance(action.message, Heartbeat)
    return isinstance(action, FeedWatchdog | BeatDisk | SetDeadline | SetPermit)
