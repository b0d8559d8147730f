"""Which hosts could know that it is safe to run VMs, by the history of the machines alone."""

from corolistener.sim.allowances import Allowance

from .events import Event
from .room import NOTICE_MS, Room

FORMING_MS = 3000
"""The time for the ring to form again after an outage."""


class Sides:
    """Follows the hosts that are on and connected, and whose daemon works.

    - `ahead`: for each host, the hosts without which it may have gone on alone.
    - `apart_at`: when each host last had no network, or was on without a daemon.
    - `quorate_at`: when each host last had the storage, and was with hosts that could act.
    - `leaving`: the hosts that were told to shut down, each with the number of that event.
    - `left`: the hosts that have shut down in order, and have been off since.
    - `handed`: the hosts that became a minority because another shut down in order, and have been on since.
    - `lapsed`: the hosts about which the other may have had a proof. qnetd remembers no vote (safety rule 25).
    """

    def __init__(self, room: Room) -> None:
        self.room = room
        self.ahead = {host: set() for host in room.hosts}
        self.apart_at = dict.fromkeys(room.hosts, 0)
        self.quorate_at = dict.fromkeys(room.hosts, 0)
        self.leaving = {}
        self.left = set()
        self.handed = set()
        self.lapsed = set()

    def happens(self, event: Event) -> None:
        if event.what in ("shuts-down", "reboots") and not self.room.is_unattended(event.host):
            self.leaving[event.host] = len(self.room.events)

    def look(self) -> None:
        """Of hosts that shut down together, the last daemon may have got the others' votes. That can be over within a tick."""
        daemons = self.room.world.daemons.keys()
        if len(self.leaving) > 1 and len(daemons) == 1:
            self.ahead[min(daemons)] |= self.leaving.keys() - daemons

    def tick(self) -> None:
        for host in self.room.hosts:
            self._follow_shutdown(host)
            if not self.room.has_network(host) or self.room.is_unattended(host):
                self.apart_at[host] = self.room.now
        connected = set(filter(self.room.has_network, self.working()))
        if self._votes(connected - self.leaving.keys()) > 0:
            self.handed.clear()
        for host in self.working():
            self._follow_company(host, connected if host in connected else {host})

    def _follow_shutdown(self, host: int) -> None:
        """A shutdown hands the host's vote to those that stay, if nothing else has happened shortly before or meanwhile."""
        room = self.room
        if room.is_on(host):
            self.left.discard(host)
            return
        self.handed.discard(host)
        if (number := self.leaving.pop(host, None)) is None:
            return
        self.left.add(host)
        staying = self.working()
        undisturbed = number == len(room.events) and not room.events[-1].event.hasty
        if undisturbed and self._votes(staying | {host}) > 0 and any(room.instances(each) for each in staying):
            self.handed |= staying

    def _follow_company(self, host: int, company: set[int]) -> None:
        """One host goes on alone as half of a pair, or if another has shut down. A meeting shares what it did."""
        room = self.room
        if room.has_storage(host) and not self.why_not(company) and not self.has_given_up(host):
            self.quorate_at[host] = room.now
        half = self._votes(company) == 0 and room.has_storage(host)
        if len(company) == 1 and (self.left or half):
            self.ahead[host] = self._members() - company
        elif self._have_met(company):
            self.ahead[host] -= company

    def has_given_up(self, host: int) -> bool:
        """Return whether a host that shuts down got no quorum within `start_grace_s`. A later quorum changes nothing."""
        return host in self.leaving and self.room.now >= self.quorate_at[host] + self.room.timers.start_grace * 1000

    def _have_met(self, company: set[int]) -> bool:
        room = self.room
        calm = not room.events or room.now > room.events[-1].at + NOTICE_MS
        return calm and all(room.now > self.apart_at[host] + FORMING_MS for host in company)

    def _members(self) -> set[int]:
        return set(self.room.hosts) - self.room.removed

    def on(self) -> set[int]:
        """Return the hosts that are on, and are not removed."""
        return set(filter(self.room.is_on, self._members()))

    def working(self) -> set[int]:
        """Return those of them whose daemon works."""
        return set(filter(self.room.has_daemon, self._members()))

    def _votes(self, hosts: set[int]) -> int:
        """Return a number that is positive for a majority, and zero for half of the members."""
        return 2 * len(hosts) - len(self._members())

    def why_not(self, hosts: set[int]) -> str:
        """Return why these hosts cannot know that it is safe to run VMs, or ''."""
        if self._votes(hosts) < 0 and not (hosts and hosts <= self.handed):
            return Allowance.TOO_FEW
        if any(hosts <= self.ahead[host] for host in self._members() - hosts):
            return Allowance.LAST_IS_OFF
        return ""
