"""The clusters, the ordinary events of a machine room, and the sequences that they form."""

import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from random import Random
from typing import NamedTuple

PLAIN = {"pair": 2, "pair-agents": 2, "three": 3, "three-agents": 3}
HOSTS = PLAIN | {"pair-isolating": 2, "three-isolating": 3}
"""The clusters, each with its number of hosts. `pair-isolating` is the README's. Earlier releases have only the PLAIN ones."""
OF_A_HOST = ("shuts-down", "reboots", "dies", "cable-brief", "cable-long", "drained")
"""What can happen to a host that is on. A host that is off `boots`, or is `removed` together with all others that are off."""
OF_THE_ROOM = ("switch-brief", "switch-long", "nas-brief", "nas-long")


class Event(NamedTuple):
    """A `hasty` event begins seconds after the one before it. Any other waits until the cluster is quiet."""

    what: str
    host: int = 0
    hasty: bool = False

    def __str__(self) -> str:
        host = f"n{self.host} " if self.host else ""
        haste = "+" if self.hasty else ""
        return f"{haste}{host}{self.what}"


class Sequence(NamedTuple):
    """It reads `pair: n1 dies, +nas-brief`. The plus marks a hasty event."""

    cluster: str
    events: tuple[Event, ...]

    def __str__(self) -> str:
        return f"{self.cluster}: {', '.join(map(str, self.events))}"


@dataclass(frozen=True)
class Intent:
    """What the events so far have made of the hosts. It decides which event can come next."""

    on: frozenset[int]
    off: frozenset[int] = frozenset()
    removed: frozenset[int] = frozenset()
    drained: frozenset[int] = frozenset()
    named: frozenset[int] = frozenset()

    @staticmethod
    def of(cluster: str) -> "Intent":
        return Intent(frozenset(range(1, HOSTS[cluster] + 1)))

    def possible(self) -> list[Event]:
        """Return the events that can come next. Two slaves that no event has named yet are alike, so only n2 is taken."""
        members = self.on - self.removed
        hosts = [host for host in sorted(members) if host < 3 or self.named & {2, 3}]
        found = [Event(what, host) for host in hosts for what in OF_A_HOST if what != "drained" or host not in self.drained]
        second = self.removed if self.on & self.removed and not members else ()  # the manual forbids that
        found += [Event("boots", host) for host in sorted(self.off) if host not in second]
        if members:
            found += map(Event, OF_THE_ROOM)
        if members and self.off - self.removed:
            found.append(Event("removed"))
        return found

    def after(self, event: Event) -> "Intent":
        host = {event.host}
        then = replace(self, named=self.named | host)
        match event.what:
            case "shuts-down" | "dies":
                return replace(then, on=self.on - host, off=self.off | host)
            case "boots":
                return replace(then, on=self.on | host, off=self.off - host)
            case "removed":
                return replace(then, removed=self.removed | self.off)
            case "drained":
                return replace(then, drained=self.drained | host)
        return then


def read(text: str) -> Sequence:
    """Parse a sequence. Raises ValueError."""
    cluster, _, rest = (part.strip() for part in text.partition(":"))
    if cluster not in HOSTS:
        raise ValueError(f"a sequence begins with one of {', '.join(HOSTS)} and a colon, not with {cluster!r}")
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

    An operator removes hosts only in a quiet cluster, and switches them on again only then, as the manual demands.
    """
    paced = [events[0]]
    for place, event in enumerate(events[1:]):
        returns = event.what == "boots" and any(each.what == "removed" for each in paced)
        by_operator = returns or "removed" in (event.what, paced[-1].what)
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


def drawn(seed: int, clusters: Iterable[str] = HOSTS) -> Sequence:
    """Return a sequence of four to six events. Most events switch a host off or on, because only those leave a history."""
    dice = Random(seed)
    cluster = dice.choice(sorted(clusters))
    intent = Intent.of(cluster)
    weights = {"shuts-down": 5, "dies": 3, "reboots": 2, "boots": 12, "removed": 5}
    events = []
    for _ in range(dice.randint(4, 6)):
        possible = intent.possible()
        events += dice.choices(possible, [weights.get(event.what, 1) for event in possible])
        intent = intent.after(events[-1])
    return Sequence(cluster, _paced(tuple(events), dice.getrandbits(6) & dice.getrandbits(6)))
