"""Follows the hosts whose daemon does not work, and finds the harm that the hold must prevent."""

from corolistener.core.protocol.actions import MigrateVm
from corolistener.sim.allowances import Allowance

from .events import FAILURES, Event
from .room import NOTICE_MS, Room

MOVE_MS = 60_000
"""How long a move to a host without a daemon may hold up the shutdown of its source."""


class Daemons:
    """Daemons that fail in a quiet cluster must stop no VM. A host without a daemon is reset only for a second cause.

    - `calm`: True while only daemon events have happened since the cluster was quiet.
    - `ended`: the number of finished executions at the last tick.
    - `permitted`: the hosts on which a daemon has worked since their boot. Only their keepers beat.
    - `absent_at`: when each host last was on without a working daemon.
    - `met`: for each host, the daemons that ran when its own last worked.
    - `moves`: for each VM, the hosts of its last migration and the time of that, until the VM is resumed somewhere.
    - `stalled`: the VMs that have held up the shutdown of their host, until they run anew. Their migration may never begin.
    - `causes`: for each host, the last cause for its hold to end, and the time of that.
    """

    def __init__(self, room: Room) -> None:
        self.room = room
        self.executions = room.world.vm_world.executions
        self.calm = False
        self.ended = 0
        self.permitted = set()
        self.absent_at = {}
        self.met = {}
        self.moves = {}
        self.stalled = {}
        self.causes = {}
        self.wrong = set()

    def happens(self, event: Event) -> None:
        """After other events, a daemon that returns may have a drain to finish. A suspended VM may still cost its host."""
        room = self.room
        if event.what not in FAILURES:
            self.calm = all(begun.event.of_daemons for begun in room.events)
        elif not event.hasty and not any(map(room.is_left_by_recovery, room.hosts)):
            self.calm = all(each.running for host in room.hosts for each in room.instances(host).values())

    def asked(self, host: int, action) -> None:
        if isinstance(action, MigrateVm):
            self.moves[action.name] = (host, action.to), self.room.now

    def tick(self) -> None:
        room = self.room
        if self.calm:
            stopped = (each for each in self.executions.past[self.ended :] if not self._was_reset_beside_qnetd(each.node))
            self.wrong |= {f"{each.vm} has stopped for a daemon" for each in stopped}
        self.ended = len(self.executions.past)
        for name, (_, began) in list(self.moves.items()):
            if any(each.since > began for each in self.executions.now.get(name, {}).values()):
                del self.moves[name]
        self._follow_stalled()
        on = set(filter(room.is_on, room.hosts))
        working = set(filter(room.has_daemon, on))
        self.permitted = (self.permitted & on) | working
        for host in working:
            self.met[host] = list(room.world.daemons.values())
        for host in on - working:
            self.absent_at[host] = room.now
        for host in on:
            if cause := self._cause(host):
                self.causes[host] = cause, room.now
            elif host not in working and not room.instances(host) and self.excuse(host) == Allowance.SECOND_FAULT:
                self.causes[host] = Allowance.SECOND_FAULT, room.now  # its hold has lapsed, but an empty host has no watchdog

    def _was_reset_beside_qnetd(self, host: int) -> bool:
        return not self.room.is_on(host) and self.excuse(host) == Allowance.LEFT_WITH_QNETD

    def _follow_stalled(self) -> None:
        room = self.room
        for name, at in list(self.stalled.items()):
            if any(each.since > at for each in self.executions.now.get(name, {}).values()):
                del self.stalled[name]
        for host, since in room.stopping.items():
            if room.now >= since + MOVE_MS:
                self.stalled |= dict.fromkeys(room.instances(host), room.now)

    def _cause(self, host: int) -> str:
        room = self.room
        if host in room.stopping:
            return Allowance.UNATTENDED_STOP
        if room.is_left_by_recovery(host):
            return Allowance.LEFT_BY_RECOVERY
        if room.has_qnetd and room.removed == set(room.hosts) - {host}:
            return Allowance.LEFT_WITH_QNETD
        keepers = set(filter(room.has_network, self.permitted - room.removed))
        if host not in keepers or 2 * len(keepers) <= len(room.hosts) - len(room.removed):
            return Allowance.SECOND_FAULT
        if any(host in hosts and not self.executions.now.get(name) for name, (hosts, _) in self.moves.items()):
            return Allowance.STUCK_MOVE
        if any(room.instances(other) and room.now >= since + MOVE_MS for other, since in room.stopping.items()):
            return Allowance.STUCK_MOVE
        return ""

    def loses_power(self, host: int) -> None:
        """Take note of a reset by the watchdog or an agent."""
        if (self.calm or self._was_absent(host)) and not self.excuse(host):
            self.wrong.add(f"n{host} was reset for a daemon")

    def excuse(self, host: int) -> str:
        """Return why this host may lose its VMs now for the lack of a daemon, or ''."""
        if not self._was_absent(host) or host not in self.causes:
            return ""
        cause, at = self.causes[host]
        return cause if self._is_recent(at) else ""

    def _was_absent(self, host: int) -> bool:
        return host in self.absent_at and self._is_recent(self.absent_at[host])

    def _is_recent(self, at: int) -> bool:
        """Return whether a reset can still follow from something at this time."""
        return self.room.now <= at + NOTICE_MS + self.room.timers.watchdog * 1000
