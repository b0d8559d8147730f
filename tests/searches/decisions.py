"""Serializes all decisions that the cores make in a run, in a text format that is stable across refactorings.

`scripts/decisions` hashes this text. The hash must stay the same when classes, fields or modules are renamed, and when fields
move into a class of their own. Therefore:
- An action is written as its name, followed by its field values without the field names.
- Messages, changes and requests are identified by their type number in the wire format, which never changes.
- A table of renames translates action names and enum values back to their former spelling.
- The `later` of a VM and of its row is written in its stored form.
- Tickets are omitted, because they only identify requests. So is `NeedsId`, which only `plan` reads.
"""

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass
from enum import Enum
from functools import cache

from corolistener.core.model.rows import RowLater
from corolistener.core.model.vm_later import VmLater
from corolistener.core.protocol.actions import Action
from corolistener.core.protocol.log_codes import Note
from corolistener.ids import NeedsId, NodeId, Ticket
from corolistener.sim.checkers.checker import Violated
from corolistener.sim.runs.seeds import Plan, Played
from corolistener.wire import later, ring

NUMBERS: dict[type, str] = {
    **{kind: f"message {number}" for number, kind in ring.TYPES.items()},
    **{kind: f"change {number}" for number, kind in ring.CHANGES.items()},
    **{kind: f"order {number}" for number, kind in ring.REQUESTS.items()},
}
"""Maps classes to their type numbers in the wire format. The number distinguishes classes that can appear in the same field
with equal values."""
NAMES = re.compile(r"\b\w+=|\b[A-Z]\w*(?=[(.])|line \d+")
"""Matches the parts of a violation message that a refactoring can change: field names, class names and line numbers."""
VIOLATION_MOST = 120
"""Only this many characters of a violation message are compared. That is enough to identify the checker and the location."""


@dataclass(frozen=True, slots=True)
class Decided:
    """The result of one random run: a hash of all decisions, and the start of the violation message ('' if the run passed)."""

    hash: str
    violation: str


@cache
def _places(kind: type) -> tuple[str, ...]:
    return tuple(each.name for each in fields(kind) if each.type not in (Ticket, NeedsId))


def values(value: object, renames: Mapping[str, str]) -> Iterator[str]:
    """Yield the plain values in `value`, in order. A class appears in the output only if it has a wire type number."""
    kind = type(value)
    if isinstance(value, Enum):
        yield renames.get(str(value.value), str(value.value))
    elif isinstance(value, VmLater | RowLater):
        yield from values(later.to_stored_pairs(value), renames)
    elif isinstance(value, tuple | list):
        yield "["
        for each in value:
            yield from values(each, renames)
        yield "]"
    elif isinstance(value, set | frozenset):
        yield "{"
        yield from sorted(" ".join(values(each, renames)) for each in value)
        yield "}"
    elif is_dataclass(kind):
        if kind in NUMBERS:
            yield NUMBERS[kind]
        for name in _places(kind):
            yield from values(getattr(value, name), renames)
    else:
        yield repr(value)


def text(action: Action, renames: Mapping[str, str]) -> str:
    """Return the text representation of an action."""
    name = type(action).__name__
    return " ".join((renames.get(name, name), *values(action, renames)))


def play(plan: Plan, renames: Mapping[str, str], notes: bool = True, tell: Callable[[str], None] | None = None) -> Decided:
    """Simulate the planned run, and return a hash of the cores' decisions. The callback `tell` receives every hashed line.

    If `notes` is False, log entries are left out, because their wording may change although no decision changes.
    """
    played = Played(plan)
    world, sum_of_all = played.world, hashlib.sha256()

    def add(line: str) -> None:
        sum_of_all.update(f"{line}\n".encode())
        if tell is not None:
            tell(line)

    def witness(node: NodeId, action: Action) -> None:
        if notes or not isinstance(action, Note):
            add(f"{world.heap.now} n{node} {text(action, renames)}")

    world.witness = witness
    with suppress(Violated):
        played.play_to_end()
    add(f"{world.heap.now} ends")
    violation = " ".join(NAMES.sub("", played.violation or "").split())
    return Decided(sum_of_all.hexdigest()[:16], violation[:VIOLATION_MOST].rstrip())
