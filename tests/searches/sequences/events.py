"""The clusters, the ordinary events of a machine room, and the sequences that they form."""

import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from random import Random
from typing import NamedTuple

PLAIN = {"pair": 2, "pair-agents": 2, "three": 3, "three-agents": 3}
HOSTS = PLAIN | {"pair-isolating": 2, "three-isolating": 3}
"""The clusters, each with its number of hosts. `pair-isolating` is the README's."""
WITH_QNETD = "pair-mirrored"
"""Two hosts with mirrored disks. In place of the NAS, a third machine runs qnetd."""
THIRD_IS_MASTER = "third-master"
WITH_THIRD = ("third-mirrored", THIRD_IS_MASTER)
"""Two hosts with mirrored disks, and THIRD as a node without VMs. The first cluster is the README's. They have no NAS."""
THIRD = 3
MIRRORED = (WITH_QNETD, *WITH_THIRD)
CLUSTERS = HOSTS | {WITH_QNETD: 2} | dict.fromkeys(WITH_THIRD, 3)
OF_A_HOST = ("shuts-down", "reboots", "dies", "cable-brief", "cable-long", "drained")
"""What can happen to a host that is on. A host that is off `boots`, or is `removed` together with all others that are off."""
OF_THE_SWITCH = ("switch-brief", "switch-long")
OF_THE_ROOM = (*OF_THE_SWITCH, "nas-brief", "nas-long")
BY_OPERATOR = ("removed", "reinstalled")
OF_A_DAEMON = ("daemon-dies", "daemon-hangs")
"""A dead daemon does not start at a boot either, as after a bad update. A hang ends with the host's power."""
FAILURES = (*OF_A_DAEMON, "daemons-die")
RETURNS = ("daemon-returns", "daemons-return")


class Event(NamedTuple):
    """A `hasty` event begins seconds after the one before it. Any other waits until the cluster is quiet."""

    what: str
    host: int = 0
    hasty: bool = False

    def __str__(self) -> str:
        host = f"n{self.host} " if self.host else ""
        haste = "+" if self.hasty else ""
        return f"{haste}{host}{self.what}"

    @property
    def of_daemons(self) -> bool:
        return self.what in FAILURES or self.what in RETURNS


class Sequence(NamedTuple):
    """It reads `pair: n1 dies, +nas-brief`. The plus marks a hasty event."""

    cluster: str
    events: tuple[Event, ...]

    def __str__(self) -> str:
        return f"{self.cluster}: {', '.join(map(str, self.events))}"

    @property
    def has_daemon_event(self) -> bool:
        return any(event.of_daemons for event in self.events)


@dataclass(frozen=True)
class Intent:
    """What the events so far have made of the hosts. It decides which event can come next.

    `dead`, `hung`: the hosts whose daemon has failed in that way, and has not returned.
    `broken`: the host whose disk for mirrors has failed, or 0.
    `third`: True if THIRD is a node without VMs.
    """

    on: frozenset[int]
    off: frozenset[int] = frozenset()
    removed: frozenset[int] = frozenset()
    drained: frozenset[int] = frozenset()
    named: frozenset[int] = frozenset()
    dead: frozenset[int] = frozenset()
    hung: frozenset[int] = frozenset()
    mirrored: bool = False
    broken: int = 0
    third: bool = False

    @staticmethod
    def of(cluster: str) -> "Intent":
        hosts = frozenset(range(1, CLUSTERS[cluster] + 1))
        return Intent(hosts, mirrored=cluster in MIRRORED, third=cluster in WITH_THIRD)

    @property
    def failed(self) -> frozenset[int]:
        return self.dead | self.hung

    def possible(self) -> list[Event]:
        """Return the events that can come next. Two slaves that no event has named yet are alike, so only n2 is taken."""
        members = self.on - self.removed
        hosts = [host for host in sorted(members) if host < 3 or self.third or self.named & {2, 3}]
        undrainable = self.drained | self.failed
        found = [Event(what, host) for host in hosts for what in OF_A_HOST if what != "drained" or host not in undrainable]
        second = self.removed if self.on & self.removed and not members else ()  # the manual forbids that
        found += [Event("boots", host) for host in sorted(self.off) if host not in second]
        if members:
            found += map(Event, OF_THE_SWITCH if self.third else OF_THE_ROOM)
        if self.off - self.removed and self._may_remain(members):
            found.append(Event("removed"))
        if self.third and {1, 2} <= members - self.failed:
            found.append(Event("reinstalled", THIRD))
        return found + self._of_daemons(hosts) + self._of_mirrors(hosts)

    def _may_remain(self, members: frozenset[int]) -> bool:
        """With a third node, a single dead machine is replaced, because the two others would have no tie-breaker."""
        if self.third and members not in ({1}, {2}):
            return False
        return bool(members) and not members & self.failed

    def _of_mirrors(self, hosts: list[int]) -> list[Event]:
        """A disk fails only beside another that works."""
        hosts = [host for host in hosts if host != THIRD]
        if not self.mirrored or len(hosts) < 2:
            return []
        found = [Event("link-brief"), Event("link-long")]
        if not self.broken:
            found += [Event("disk-fails", host) for host in hosts]
        elif not self.failed:
            found.append(Event("disk-repaired", self.broken))
        return found

    def _of_daemons(self, hosts: list[int]) -> list[Event]:
        members = self.on - self.removed
        found = [Event(what, host) for host in hosts if host not in self.failed for what in OF_A_DAEMON]
        found += [Event("daemon-returns", host) for host in hosts if host in self.failed]
        if len(members - self.failed) > 1:
            found.append(Event("daemons-die"))
        if len(members & self.failed) > 1:
            found.append(Event("daemons-return"))
        return found

    def after(self, event: Event) -> "Intent":
        host = {event.host}
        then = replace(self, named=self.named | host)
        match event.what:
            case "shuts-down" | "dies":
                return replace(then, on=self.on - host, off=self.off | host, hung=self.hung - host)
            case "reboots":
                return replace(then, hung=self.hung - host)
            case "boots":
                return replace(then, on=self.on | host, off=self.off - host)
            case "reinstalled":
                return replace(then, on=self.on | host, off=self.off - host, dead=self.dead - host, hung=self.hung - host)
            case "removed":
                return replace(then, removed=self.removed | self.off)
            case "drained":
                return replace(then, drained=self.drained | host)
            case "disk-fails":
                return replace(then, broken=event.host)
            case "disk-repaired":
                return replace(then, broken=0)
        return then._after_daemon_event(event)

    def _after_daemon_event(self, event: Event) -> "Intent":
        hosts = self.struck_by(event)
        match event.what:
            case "daemon-dies" | "daemons-die":
                return replace(self, dead=self.dead | hosts, hung=self.hung - hosts)
            case "daemon-hangs":
                return replace(self, hung=self.hung | hosts)
            case "daemon-returns" | "daemons-return":
                return replace(self, dead=self.dead - hosts, hung=self.hung - hosts)
        return self

    def struck_by(self, event: Event) -> frozenset[int]:
        """Return the hosts whose daemons a daemon event concerns."""
        return frozenset({event.host}) if event.host else self.on


def read(text: str) -> Sequence:
    """Parse a sequence. Raises ValueError."""
    cluster, _, rest = (part.strip() for part in text.partition(":"))
    if cluster not in CLUSTERS:
        raise ValueError(f"a sequence begins with one of {', '.join(CLUSTERS)} and a colon, not with {cluster!r}")
    intent = replace(Intent.of(cluster), named=frozenset({2}))
    events = []
    for words in (part.strip() for part in rest.split(",")):
        possible = {str(event): event for event in intent.possible()}
        event = possible.get(words.removeprefix("+"))
        if event is None:
            raise ValueError(f"{words!r} cannot be event {len(events) + 1}; these can: {', '.join(possible)}")
        events.append(event._replace(hasty=words.startswith("+")))
        intent = intent.after(event)
    return Sequence(cluster, tuple(events))


def _orders(intent: Intent, length: int) -> Iterator[tuple[Event, ...]]:
    if not length:
        yield ()
        return
    for event in intent.possible():
        for rest in _orders(intent.after(event), length - 1):
            yield event, *rest


def _paced(events: tuple[Event, ...], bits: int) -> tuple[Event, ...]:
    """Make those events hasty whose bit is set, from the second on.

    An operator removes or reinstalls hosts only in a quiet cluster, and switches removed hosts on again only then, as the
    manual demands.
    """
    paced = [events[0]]
    for place, event in enumerate(events[1:]):
        returns = event.what == "boots" and any(each.what == "removed" for each in paced)
        by_operator = returns or event.what in BY_OPERATOR or paced[-1].what in BY_OPERATOR
        paced.append(event._replace(hasty=bool(bits >> place & 1) and not by_operator))
    return tuple(paced)


def checksum(sequence: Sequence) -> int:
    return zlib.crc32(str(sequence).encode())


def every(cluster: str, most: int, share: int = 1) -> list[Sequence]:
    """Return all sequences of up to `most` events. Those of two have both paces, and a longer one has that of its checksum.

    Of those longer ones, only one in `share` is returned.
    """
    found = []
    for length in range(1, most + 1):
        for events in _orders(Intent.of(cluster), length):
            paces = (0, 1) if length == 2 else (checksum(Sequence(cluster, events)),)
            found += (Sequence(cluster, _paced(events, bits)) for bits in paces)
    return [each for each in dict.fromkeys(found) if len(each.events) <= 2 or checksum(each) % share == 0]


def drawn(seed: int, clusters: Iterable[str] = HOSTS, daemons: bool = True) -> Sequence:
    """Return a sequence of four to six events. Most events switch a host off or on, because only those leave a history."""
    dice = Random(seed)
    cluster = dice.choice(sorted(clusters))
    intent = Intent.of(cluster)
    weights = {"shuts-down": 5, "dies": 3, "reboots": 2, "boots": 12, "removed": 5}
    weights |= dict.fromkeys(RETURNS, 12)
    weights |= dict.fromkeys(FAILURES, 2)
    events = []
    for _ in range(dice.randint(4, 6)):
        possible = [event for event in intent.possible() if daemons or not event.of_daemons]
        events += dice.choices(possible, [weights.get(event.what, 1) for event in possible])
        intent = intent.after(events[-1])
    return Sequence(cluster, _paced(tuple(events), dice.getrandbits(6) & dice.getrandbits(6)))
