"""Checks xapi mode by what xapi sees: the answers to its calls, and the snapshots (safety rules 32 to 34)."""

from corolistener.core.model.xapi import Checkpoint, PoolState, XapiCall
from corolistener.core.protocol.actions import Answer
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.world.xapi import Xapi

FENCES = ("the watchdog bites", "is switched off by its fence agent")
OVERDUE_MS = 90_000
"""The time within which a host that is off must be dead for the others, and a host with a failed xapi must be fenced."""


class XapiChecker(VmRule):
    """A host *runs* from its successful start until xapi stops it, disables HA, or the machine is off.

    - `running`: the hosts that run, and since when. `masters`: those of them that were given the lock.
    - `unarmed`: the hosts that were told that they are disarmed or stopped, until their next start or boot.
      `ordered`: the hosts that were asked to disarm.
    - `stopped`: the hosts that were stopped, until their next start. `lost`: the hosts that went off while armed.
    - `dead`: since when each host shows each other as dead. `owed`: since when it wrongly shows one as live.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.running: dict[NodeId, int] = {}
        self.masters: set[NodeId] = set()
        self.unarmed: set[NodeId] = set()
        self.stopped: set[NodeId] = set()
        self.lost: set[NodeId] = set()
        self.ordered: set[NodeId] = set()
        self.dead: dict[tuple[NodeId, NodeId], int] = {}
        self.owed: dict[tuple[NodeId, NodeId], int] = {}
        self.told = self.called = 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        xapi = self.world.xapi
        if xapi is None:
            return None
        self._track_new_calls(xapi)
        return self._track_and_check_answers(xapi) or self._check_running_hosts(xapi) or self._check_livesets(xapi, able)

    def _track_new_calls(self, xapi: Xapi) -> None:
        calls = list(xapi.calls.values())[self.called :]
        self.called = len(xapi.calls)
        for node, call in calls:
            if call is XapiCall.START and node not in self.running:
                for each in (self.unarmed, self.stopped, self.ordered):
                    each.discard(node)
            elif call is XapiCall.DISARM:
                self.ordered.add(node)
            elif call is XapiCall.STOP or (call is XapiCall.EXCLUDE and node in self.unarmed):
                self.running.pop(node, None)

    def _track_and_check_answers(self, xapi: Xapi) -> str | None:
        told = self.world.told[self.told :]
        self.told = len(self.world.told)
        for _, node, what in told:
            if what in FENCES and node in self.unarmed:
                return f"host {node} is disarmed, but {what}"
            if what in FENCES and len(self.world.machines) == len(self.stopped - {node}) + 1 > 1 and node not in xapi.sick:
                return f"host {node} is the last after the clean stops of the others, but {what}"
            if isinstance(what, Answer) and what.request in xapi.calls and dict(what.fields).get("exit") == "0":
                self._on_call_succeeded(node, xapi.calls[what.request][1], dict(what.fields)["text"])
        for node, machine in self.world.machines.items():
            if not machine.powered:
                armed = self.running.pop(node, None) is not None and node not in self.unarmed
                self.lost |= {node} if armed else set()
                self.unarmed.discard(node)
            else:
                self.lost.discard(node)
        self.masters &= self.running.keys()
        return f"hosts {sorted(self.masters)} are masters at once" if len(self.masters) > 1 else None

    def _on_call_succeeded(self, node: NodeId, call: XapiCall, text: str) -> None:
        if call is XapiCall.START:
            self.running[node] = self.world.heap.now
        elif call is XapiCall.PROPOSE and text == "TRUE":
            self.masters.add(node)
        elif call in (XapiCall.DISARM, XapiCall.STOP):
            self.unarmed.add(node)
            self.stopped |= {node} if call is XapiCall.STOP else set()

    def _check_running_hosts(self, xapi: Xapi) -> str | None:
        for node in sorted(self.running):
            if node not in xapi.livesets:
                same = xapi.checkpoints[node].pool in (xapi.pool_of(node), Checkpoint().pool)  # or it has forgotten the pool
                if xapi.file.state is not PoolState.INVALID and same:
                    return f"the query on host {node} says that no daemon is present"
                del self.running[node]
            elif node in xapi.sick and node not in self.unarmed and self._sick_ms(node, xapi) > OVERDUE_MS:
                return f"xapi has failed on host {node}, and the host is not fenced"
            elif self._is_watchdog_wrongly_stopped(node, xapi):
                return f"host {node} is online, and its watchdog is stopped"
        return None

    def _sick_ms(self, node: NodeId, xapi: Xapi) -> int:
        """Return how long xapi has failed on a running host. Nothing checks it before the start."""
        return self.world.heap.now - max(xapi.sick[node][0], self.running[node])

    def _is_watchdog_wrongly_stopped(self, node: NodeId, xapi: Xapi) -> bool:
        """Return whether a host's watchdog is stopped, although neither xapi nor the end of a daemon has disarmed it."""
        dog = self.vm_world.nodes[node].watchdog
        daemon = self.world.daemons.get(node)
        new = daemon is None or not daemon.pump.core.state.lease.ever_held
        ended = new or (daemon is not None and bool(daemon.asked)) or xapi.file.state is PoolState.INVALID
        return bool(dog.timeout_ms) and not dog.armed and node not in self.ordered and not ended

    def _check_livesets(self, xapi: Xapi, able: dict[NodeId, State]) -> str | None:
        now = self.world.heap.now
        shown = {(node, each.node): each.live for node, liveset in xapi.livesets.items() for each in liveset.hosts}
        self.dead = {pair: self.dead.get(pair, now) for pair, live in shown.items() if not live}
        for (node, other), since in self.dead.items():
            if other in self.running and self._is_wrongly_shown_dead(xapi, able.get(node), node, other, since):
                return f"host {node} shows host {other} as dead, which runs"
        if xapi.file.state is PoolState.INVALID and now in self.dead.values():
            return "a host has become dead after HA was disabled"
        return self._check_lost_hosts_become_dead([pair for pair, live in shown.items() if live and pair[1] in self.lost], now)

    def _is_wrongly_shown_dead(self, xapi: Xapi, s: State | None, node: NodeId, other: NodeId, since: int) -> bool:
        """Judge a snapshot that shows a running host as dead. An operator may be wrong, and a cut-off host outdated."""
        member = s is not None and other in s.group.peers and s.lease.ends is not None
        wrong = since > self.running[other] or (member and self.world.heap.now == self.running[other])
        return wrong and dict(xapi.checkpoints[node].rows)[other].proof != "operator"

    def _check_lost_hosts_become_dead(self, pairs: list[tuple[NodeId, NodeId]], now: int) -> str | None:
        """Check that a host that was lost while armed becomes dead, if the others work and can have a proof."""
        options = self.vm_world.options
        provable = options.agents or (options.watchdog_ms and not options.weak)
        self.owed = {
            pair: self.owed.get(pair, now) for pair in pairs if provable and self.records.health.is_in_working_majority(pair[0])
        }
        late = [pair for pair, since in self.owed.items() if now > since + OVERDUE_MS]
        return f"host {late[0][0]} still shows host {late[0][1]} as live, which is off" if late else None
