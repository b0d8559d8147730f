"""Holds the countdowns that the daemons show to what then happens.

| countdown | what must be true at its end |
|---|---|
| a verdict's wait | the daemon no longer waits for that |
| a proof | the daemon's ledger has it |
| a grace period, or the VM witness | it holds nothing back any more |
| a reset | the machine's watchdog has expired |
| the lock of a node that is off | the server has released it |

The first three are compared with later answers of the same daemon, so a countdown that stands still or begins anew is found.
A further fault voids them. The last two are compared with the machines at once.
"""

import re
from collections.abc import Iterator

from corolistener.answers.status import Status
from corolistener.core.state import State
from corolistener.core.status.vms import Selection
from corolistener.ids import Instant, NodeId, VmName
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.world.nodes import Daemon

EVERY_MS = 2000
SLACK_MS = 3000
"""The time for a commit, and by which the members may have noticed a loss apart."""


class CountdownChecker(VmRule):
    """Checks every working daemon.

    - `promised`: for each daemon and each of its waits, the earliest end that it has named in these `circumstances`.
    - `outlived`: the nodes that had power after their proof. No time is promised for their locks.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.due = 0
        self.circumstances: object = None
        self.promised: dict[NodeId, dict[str, int]] = {}
        self.outlived: set[NodeId] = set()

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        """Return the first violation, or None."""
        if self.world.heap.now < self.due:
            return None
        self.due = self.world.heap.now + EVERY_MS
        circumstances = self._circumstances_key()
        if circumstances != self.circumstances:
            self.promised.clear()
        self.circumstances = circumstances
        self._track_nodes_on_after_proof()
        working = (daemon for daemon in self.world.daemons.values() if daemon.responsive)
        return next(filter(None, map(self._check_countdowns_of, working)), None)

    def _circumstances_key(self) -> object:
        """Return a value that changes with each fault and request. The commands of a story show only in their effects."""
        found: list[object] = [len(self.world.struck), self.world.requests]
        for daemon in self.world.daemons.values():
            s = daemon.pump.core.state
            found += (daemon, daemon.responsive, s.mode, s.config.relied_on)
            found += (s.group.ring, s.group.epoch, s.quorate, s.elected.master, s.replica.ledger.panic)
            found += (s.uplink.dead, s.uplink.back_at, s.fencing.linked)
        return found

    def _is_hindered(self, member: NodeId) -> bool:
        """Return whether a member has a fault that may delay a proof, and that the others need not have noticed yet."""
        world = self.world
        daemon = world.daemons.get(member)
        corosync = world.totem.nodes.get(member)
        if daemon is None or corosync is None or not world.totem.is_ring_intact(corosync.ring):
            return True
        health = self.records.health
        return not health.takes_part_in_ring(member, corosync.ring) or world.heap.now < health.recovered_at(daemon)

    def _check_countdowns_of(self, daemon: Daemon) -> str | None:
        node = daemon.machine.id
        core = daemon.pump.core
        if core.state.quorate and not core.state.fencing.gone and core.state.watchdog.starving is None:
            self.promised.pop(node, None)
            return None  # such a daemon shows no countdown, and its status is expensive
        if any(map(self._is_hindered, {node, *core.state.group.peers, *core.state.group.pending})):
            self.promised.pop(node, None)
        status = core.status(Instant(daemon.now()))
        return (
            self._check_promised_waits(node, status)
            or self._check_reset_countdown(node, status)
            or self._check_lock_countdowns(daemon)
        )

    def _check_promised_waits(self, node: NodeId, status: Status) -> str | None:
        now = self.world.clock(node)
        before = self.promised.get(node, {})
        promised = self.promised[node] = {}
        for what, left_ms in _shown_waits(status):
            ends = [before[what]] if what in before else []
            if left_ms is not None:
                ends.append(now + left_ms)
            if ends:
                promised[what] = min(ends)
        for what, end in promised.items():
            if now > end + SLACK_MS:
                return f"a countdown is false: node {node} still waits for {what}, which it had promised by {end} ms"
        return None

    def _check_reset_countdown(self, node: NodeId, status: Status) -> str | None:
        watchdog = self.vm_world.nodes[node].watchdog
        if "reset_ms" not in status or watchdog.fed_at is None:
            return None
        left_ms = watchdog.fed_at + watchdog.timeout_ms - self.world.heap.now
        if left_ms > status["reset_ms"] + SLACK_MS:
            return f"a countdown is false: node {node} promises its reset in {status['reset_ms']} ms, not in {left_ms} ms"
        return None

    def _check_lock_countdowns(self, daemon: Daemon) -> str | None:
        locks = self.vm_world.volumes.locks
        held = frozenset(
            name for name, (node, _) in locks.held.items() if locks.locked_until(name) and node not in self.outlived
        )
        for vm in daemon.pump.core.list_vms(Selection(names=held))["vms"] if held else ():
            name = VmName(vm["name"])
            left_ms = locks.locked_until(name) - self.world.heap.now
            shown = re.search(rf" n{locks.held[name][0]}'s lock, [a-z ]+ (\d+) s more", vm["advice"])
            if shown and left_ms > 1000 * int(shown[1]) + SLACK_MS:
                return f"a countdown is false: {name} {vm['advice']}, but the lock lasts {left_ms} ms"
        return None

    def _track_nodes_on_after_proof(self) -> None:
        ledgers = [daemon.pump.core.state.replica.ledger for daemon in self.world.daemons.values()]
        proven = {node for ledger in ledgers for node in ledger.proofs if ledger.proof_about(node) is not None}
        self.outlived = proven & (self.outlived | {node for node, machine in self.world.machines.items() if machine.powered})


def _shown_waits(status: Status) -> Iterator[tuple[str, int | None]]:
    """Yield what a daemon waits for, each with the time that the views show, or None."""
    verdict = status["verdict"]
    if verdict["state"] == "waits":
        yield f"the end of {verdict['why']} about {verdict['nodes']}", verdict["wait_ms"] if verdict.get("limited") else None
    for debt in status["owed"]:
        if debt["proof"] is None:
            yield f"the proof about node {debt['node']}", debt.get("limit_ms")
        if debt["agent_waits_ms"]:
            yield f"the end of the grace of node {debt['node']}", debt.get("grace_ms")
        if "witness" in debt:
            yield f"the witness of node {debt['node']}", debt["witness_ms"]
