"""Plays sequences. Those with the same beginning share its simulation, because each event is played in a forked process."""

import gc
import os
import pickle
import traceback
from collections import defaultdict
from collections.abc import Callable, Collection
from functools import partial
from typing import TypeVar

from .events import Event, Sequence
from .judge import Ending, Judge
from .room import TICK_MS, Room, Timers

HASTE_MS = 3000
"""The time from the beginning of an event to a hasty one."""
QUIET_MS = 8000
"""A cluster whose VMs all run is quiet if nothing has changed for this time, which is longer than a lease."""
PATIENCE_MS = 700_000
"""How long a VM may stay down before the ending counts as wrong: longer than every timer that is not divided."""
Endings = dict[tuple[Event, ...], Ending]
Finish = Callable[[Room], Ending]
Result = TypeVar("Result")


def endings(sequences: Collection[Sequence], divided_by: int, finish: Finish | None = None) -> dict[Sequence, Ending]:
    """Play these sequences, with the README's long timers divided by this number. `finish` takes the place of `end`."""
    found = {}
    for cluster in sorted({each.cluster for each in sequences}):
        room = Room(cluster, Timers.divided(divided_by), Judge)
        settle(room)
        played = _go_on(room, [each.events for each in sequences if each.cluster == cluster], 0, finish or end)
        found |= {Sequence(cluster, events): ending for events, ending in played.items()}
    return found


def told(sequence: Sequence, divided_by: int) -> tuple[Room, Ending]:
    """Play one sequence in this process, so that the caller can read what the nodes have logged."""
    room = Room(sequence.cluster, Timers.divided(divided_by), Judge)
    for event in sequence.events:
        if not event.hasty:
            settle(room)
        _begin(room, event)
    settle(room)
    return room, end(room)


def _go_on(room: Room, wanted: list[tuple[Event, ...]], played: int, finish: Finish) -> Endings:
    """Return the endings of the sequences `wanted`. They begin with the same events, of which the last has just begun."""
    by_next = defaultdict(list)
    for events in wanted:
        by_next[events[played] if played < len(events) else None].append(events)
    ended = by_next.pop(None, [])
    found = {}
    for event in [each for each in by_next if each.hasty]:
        found |= forked(partial(_branch, room, event, by_next.pop(event), played, finish))
    if played and (by_next or ended):
        settle(room)
    for event, longer in by_next.items():
        found |= forked(partial(_branch, room, event, longer, played, finish))
    if ended:
        found[ended[0]] = finish(room)
    return found


def _branch(room: Room, event: Event, wanted: list[tuple[Event, ...]], played: int, finish: Finish) -> Endings:
    try:
        _begin(room, event)
        return _go_on(room, wanted, played + 1, finish)
    except AssertionError:
        return dict.fromkeys(wanted, Ending((traceback.format_exc(),), (), (), ()))


def forked(work: Callable[[], Result]) -> Result:
    reading, writing = os.pipe()
    if not (child := os.fork()):
        try:
            gc.disable()  # a collection would copy every page, and the child is short-lived
            with open(writing, "wb") as pipe:
                pickle.dump(work(), pipe)
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading, "rb") as pipe:
        data = pipe.read()
    os.waitpid(child, 0)
    return pickle.loads(data)


def _begin(room: Room, event: Event) -> None:
    room.begin(event)
    room.advance(HASTE_MS)


def settle(room: Room) -> None:
    """Wait until the events are over, and the machines no longer change.

    If a VM is down, or a host has no daemon and might be reset, the wait has the length of a failover.
    """
    failover_ms = (room.timers.watchdog + room.timers.start_grace) * 1000 + 2 * QUIET_MS
    ends_at = room.now + PATIENCE_MS
    state = _state(room)
    since = room.now - HASTE_MS
    while room.now < ends_at:
        if room.busy or state != _state(room):
            state = _state(room)
            since = room.now
        elif room.now >= since + (failover_ms if _may_fail_over(room) else QUIET_MS):
            return
        room.advance(TICK_MS)


def _may_fail_over(room: Room) -> bool:
    return bool(room.referee.down()) or any(map(room.is_unattended, room.hosts))


def _state(room: Room) -> list[object]:
    instances = [(each, each.running, each.arriving) for host in room.hosts for each in room.instances(host).values()]
    if room.mirrored:
        instances.append(room.referee.unfinished())
    return [*instances, *map(room.is_on, room.hosts)]


def end(room: Room) -> Ending:
    """Return the ending. A VM that should run gets more time, because only an endless wait is wrong."""
    ends_at = room.now + PATIENCE_MS
    while room.now < ends_at and room.referee.owes():
        room.advance(QUIET_MS)
        if not room.referee.owes():
            settle(room)  # a host may be off only for its reset
    return room.referee.ending()
