"""The journal records a snapshot of the core's state and the events and actions that followed, so that they can be replayed.

A journal consists of segments. Each segment begins with the core's state and holds the steps that followed. Two segments are
kept, so the journal has at least as many steps as its parameter `most` specifies. A saved journal is a text file: a header, the
state, then one line per event.
"""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, fields, is_dataclass
from pathlib import Path
from typing import Any, NamedTuple, TypeGuard, cast, get_args

from corolistener.core.machine import Core
from corolistener.core.protocol.actions import Action
from corolistener.core.protocol.events import Event
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.state import State
from corolistener.errors import ConfigError
from corolistener.ids import Instant
from corolistener.wire import values

HEADER = "corolistener-journal 1"


class Entry(NamedTuple):
    """One step: the time, the event, and the actions that the core returned."""

    now: Instant
    event: Event
    actions: tuple[Action, ...]


@dataclass(slots=True)
class Segment:
    """A snapshot of the core's state, and the steps that followed it."""

    state: State
    entries: list[Entry] = field(default_factory=list)


def snapshot(state: State) -> State:
    """Return a copy of the core's state. Later steps do not affect the copy.

    Immutable objects are shared instead of copied. This saves time, because a state is large and mostly immutable.
    """
    return cast(State, _copied(state))


def _copied(value: Any) -> Any:
    kind = type(value)
    if kind is dict:
        return {key: _copied(each) for key, each in value.items()}
    if kind is list:
        return [_copied(each) for each in value]
    if kind is set:
        return set(value)
    if not is_dataclass(kind) or kind.__dataclass_params__.frozen:  # type: ignore[attr-defined]
        return value
    observed = object.__new__(kind)
    for each in fields(kind):
        setattr(observed, each.name, _copied(getattr(value, each.name)))
    return observed


class Journal:
    """Keeps at least the last `most` steps of `core`, or all steps if there were fewer."""

    def __init__(self, core: Core, most: int = 500) -> None:
        self.most = most
        self.older: Segment | None = None
        self.newer = Segment(snapshot(core.state))
        self._follower: Callable[[Entry], None] | None = None

    @contextlib.contextmanager
    def followed(self, follower: Callable[[Entry], None]) -> Iterator[None]:
        """Pass the journal's steps to the callback `follower` while this context is active.

        The callback first gets the steps of the current segment, and then each new step. It must be fast and must not raise.
        """
        for entry in self.newer.entries:
            follower(entry)
        self._follower = follower
        try:
            yield
        finally:
            self._follower = None

    def keep(self, core: Core, now: Instant, event: Event, actions: list[Action]) -> None:
        """Record a step after the core has executed it."""
        self.newer.entries.append(Entry(now, event, tuple(actions)))
        if self._follower is not None:
            self._follower(self.newer.entries[-1])
        if len(self.newer.entries) >= self.most:
            self.older, self.newer = self.newer, Segment(snapshot(core.state))

    def lines(self, secrets: bool = False) -> Iterator[str]:
        """Yield the journal as lines of text. Passwords in VM definitions are masked (wire.redact) unless `secrets` is True."""
        segments = [segment for segment in (self.older, self.newer) if segment is not None]
        yield HEADER
        yield values.dump_line(segments[0].state, secrets)
        for segment in segments:
            for entry in segment.entries:
                yield values.dump_line((entry.now, entry.event, entry.actions), secrets)


def load(path: str) -> Segment:
    """Return a saved journal. Raises ConfigError with file and line if the file is not a valid journal."""
    try:
        lines = Path(path).read_text(encoding="utf-8").splitlines()
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise ConfigError(path, 0, f"cannot be read: {reason}") from None
    if len(lines) < 2 or lines[0] != HEADER:
        raise ConfigError(path, 1, f"not a journal: the first line is not {HEADER!r}")
    state = values.load_line(lines[1], path, 2)
    if not isinstance(state, State):
        raise ConfigError(path, 2, "not a journal: no state of a core")
    segment = Segment(state)
    for number, text in enumerate(lines[2:], 3):
        entry = values.load_line(text, path, number)
        if not _is_step(entry):
            raise ConfigError(path, number, "not a journal: no step", text[:60])
        segment.entries.append(Entry(*entry))
    return segment


def _is_step(entry: object) -> TypeGuard[tuple[Instant, Event, tuple[Action, ...]]]:
    match entry:
        case (int(), event, tuple(actions)):
            return isinstance(event, get_args(Event)) and all(isinstance(action, get_args(Action)) for action in actions)
        case _:
            pass
    return False


def replay(segment: Segment) -> Iterator[tuple[Entry, tuple[Action, ...]]]:
    """Replay the recorded steps on a new core. Yield each step together with the actions that the new core returns.

    The new actions differ from the recorded actions only if the code or the journal file has changed. If a step raises an
    exception, the step is yielded with a single log entry, and the replay ends. Usually the journal was saved because of that
    exception.
    """
    core = Core(segment.state.config)
    core.state = snapshot(segment.state)
    for entry in segment.entries:
        try:
            decided = tuple(core.step(entry.event, entry.now))
        except Exception as error:  # noqa: BLE001 - the replay must show any bug of the core
            yield entry, (Note(NoteCode.BROKEN, (("evidence", f"{type(error).__name__}: {error}"),)),)
            return
        yield entry, decided
