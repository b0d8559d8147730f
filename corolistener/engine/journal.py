"""The journal records a snapshot of the core's state and the events and actions that followed, so that they can be replayed.

A journal consists of segments. Each segment begins with the core's state and holds the steps that followed. Two segments are
kept, so the journal has at least as many steps as its parameter `most` specifies. A saved journal is a text file: a header, the
state, then one line per event.
"""

import contextlib
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, fields, is_dataclass
from typing import Any, NamedTuple, cast, get_args

from corolistener.core.machine import Core
from corolistener.core.protocol.actions import Action
from corolistener.core.protocol.events import Event
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.state import State
from corolistener.errors import ConfigError
from corolistener.ids import Instant
from corolistener.wire import redact, values

HEADER = "corolistener-journal 1"
ANY_HEADER = re.compile(r"corolistener-journal \d+")
LINES_MOST = 10_000
"""The maximum number of lines in a saved journal. The daemon saves at most 1,000 steps."""
VALUES_MOST = 2_000_000
"""The maximum number of values in a saved journal. The start of a cluster with 3,000 VMs needs a quarter of this."""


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


def copy_state(state: State) -> State:
    """Return a copy of the core's state. Later steps do not affect the copy.

    Immutable objects are shared instead of copied. This saves time, because a state is large and mostly immutable.
    """
    return cast(State, _copy_mutable_parts(state))


def _copy_mutable_parts(value: Any) -> Any:
    kind = type(value)
    if kind is dict:
        return {key: _copy_mutable_parts(each) for key, each in value.items()}
    if kind is list:
        return [_copy_mutable_parts(each) for each in value]
    if kind is set:
        return set(value)
    if not is_dataclass(kind) or kind.__dataclass_params__.frozen:  # type: ignore[attr-defined]
        return value
    observed = object.__new__(kind)
    for each in fields(kind):
        setattr(observed, each.name, _copy_mutable_parts(getattr(value, each.name)))
    return observed


class Journal:
    """Keeps at least the last `most` steps of `core`, or all steps if there were fewer."""

    def __init__(self, core: Core, most: int = 500) -> None:
        self.most = most
        self.older: Segment | None = None
        self.newer = Segment(copy_state(core.state))
        self._follower: Callable[[Entry], None] | None = None

    @contextlib.contextmanager
    def stream_steps_to(self, follower: Callable[[Entry], None]) -> Iterator[None]:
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

    def record_step(self, core: Core, now: Instant, event: Event, actions: list[Action]) -> None:
        """Record a step after the core has executed it."""
        self.newer.entries.append(Entry(now, event, tuple(actions)))
        if self._follower is not None:
            self._follower(self.newer.entries[-1])
        if len(self.newer.entries) >= self.most:
            self.older, self.newer = self.newer, Segment(copy_state(core.state))

    def dump_lines(self, secrets: bool = False) -> Iterator[str]:
        """Yield the journal as lines of text. Passwords in VM definitions are masked (wire.redact) unless `secrets` is True."""
        segments = [segment for segment in (self.older, self.newer) if segment is not None]
        yield HEADER
        yield values.dump_line(segments[0].state, secrets)
        for segment in segments:
            for entry in segment.entries:
                yield values.dump_line((entry.now, entry.event, entry.actions), secrets)


class Saved(NamedTuple):
    """A saved journal of any release, as packed data (wire.values). Each step is [time, event, actions]."""

    header: str
    state: Any
    steps: list[Any]


def parse(text: str, path: str) -> Saved:
    """Return the journal in `text`, without using the core's types. Raises ConfigError with file and line."""
    lines = text.strip().split("\n", LINES_MOST)
    if len(lines) < 2 or not ANY_HEADER.fullmatch(lines[0].strip()):
        raise ConfigError(path, 1, f"not a journal: the first line is not {HEADER!r}")
    if len(lines) > LINES_MOST or sum(map(text.count, ",[{")) > VALUES_MOST:
        raise ConfigError(path, 0, f"more than {LINES_MOST} lines or {VALUES_MOST} values: too large for a journal")
    saved = Saved(lines[0].strip(), values.load_line(lines[1], path, 2), [])
    if not _has_type_name(saved.state):
        raise ConfigError(path, 2, "not a journal: no state of a core")
    for number, line in enumerate(lines[2:], 3):
        match step := values.load_line(line, path, number):
            case [int(), event, list(actions)] if all(map(_has_type_name, (event, *actions))):
                saved.steps.append(step)
            case _:
                raise ConfigError(path, number, "not a journal: no step", redact.mask_text(line[:60]))
    return saved


def _has_type_name(data: object) -> bool:
    return isinstance(data, dict) and isinstance(data.get("!"), str)


def restore_segment(saved: Saved) -> Segment | None:
    """Return the journal as values of the core, or None if its types and fields are not exactly those of this release."""
    try:
        segment = Segment(values.unpack(saved.state), [Entry(*values.unpack(step)) for step in saved.steps])
        Core(segment.state.config)
    except Exception:  # noqa: BLE001 - the constructors run on the values of another release, and can raise anything
        return None
    events = get_args(Event)
    actions = get_args(Action)
    known = all(isinstance(e.event, events) and all(isinstance(a, actions) for a in e.actions) for e in segment.entries)
    return segment if known and saved.header == HEADER and isinstance(segment.state, State) else None


def replay(segment: Segment) -> Iterator[tuple[Entry, tuple[Action, ...]]]:
    """Replay the recorded steps on a new core. Yield each step together with the actions that the new core returns.

    The new actions differ from the recorded actions only if the code or the journal file has changed. If a step raises an
    exception, the step is yielded with a single log entry, and the replay ends. Usually the journal was saved because of that
    exception.
    """
    core = Core(segment.state.config)
    core.state = copy_state(segment.state)
    for entry in segment.entries:
        try:
            decided = tuple(core.step(entry.event, entry.now))
        except Exception as error:  # noqa: BLE001 - the replay must show any bug of the core
            yield entry, (Note(NoteCode.BROKEN, (("evidence", f"{type(error).__name__}: {error}"),)),)
            return
        yield entry, decided
