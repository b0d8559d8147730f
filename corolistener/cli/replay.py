"""Replay a saved journal: show each event, and what the core decides now. Decisions that differ from the saved ones are marked.

Journals are saved when an invariant is violated, and by `corolistener journal save`. If this program decides
differently from the program that wrote the file, the step shows both decisions, and the exit status is 1.
"""

import argparse
import dataclasses
import json
from collections.abc import Iterator
from enum import Enum
from typing import Any

from corolistener.cli.verbs import Parser, redaction
from corolistener.core.protocol.actions import Action
from corolistener.engine import journal
from corolistener.engine.journal import Entry
from corolistener.wire import redact, values

SHA_SHOWN = 8


def arguments(parser: Parser) -> None:
    """Add the arguments FILE [--redact|--no-redact] [--json]."""
    parser.add_argument("file", metavar="FILE", help="a journal file saved by corolistener")
    redaction(parser)
    parser.add_argument("--json", action="store_true", help="print one JSON object per step; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Return 0 if all decisions are the same as in the journal, else 1. Raises ConfigError if the file is not a journal."""
    differing = steps = 0
    before: int | None = None
    for entry, decided in journal.replay(journal.load(args.file)):
        if decided != entry.actions and redact.packed(values.pack(decided)) == values.pack(entry.actions):
            decided = entry.actions  # the actions differ only in a secret that was redacted in the journal
        steps, differs = steps + 1, decided != entry.actions
        differing += differs
        for line in [_frame(entry, decided, args.redact)] if args.json else _block(entry, decided, before):
            print(redact.text(line) if args.redact and not args.json else line)
        before = entry.now
    if not args.json:
        print(f"{steps} steps, " + (f"{differing} with different decisions" if differing else "all decided as they were"))
    return 1 if differing else 0


def _frame(entry: Entry, decided: tuple[Action, ...], redacted: bool) -> str:
    frame = {"now_ms": entry.now, "event": values.pack(entry.event), "actions": values.pack(decided)}
    if decided != entry.actions:
        frame["recorded"] = values.pack(entry.actions)
    return json.dumps(redact.packed(frame) if redacted else frame)


def _block(entry: Entry, decided: tuple[Action, ...], before: int | None) -> Iterator[str]:
    """Yield the output lines for one step: the event and the time since the previous event, then the actions. If the replay
    differs, `-` marks the actions in the journal and `+` marks the new actions."""
    yield f"{entry.now} ms" + (f" (+{entry.now - before})" if before is not None else "") + f"  {shown(entry.event)}"
    if decided == entry.actions:
        for action in decided:
            yield f"    {shown(action)}"
    else:
        yield "    DIFFERENT DECISION: - in the journal, + now"
        for sign, actions in (("-", entry.actions), ("+", decided)):
            for action in actions:
                yield f"  {sign} {shown(action)}"
    yield ""


def shown(value: Any) -> str:
    """Format a value as one human-readable line. Fields with default values are omitted; bytes and hashes are shortened."""
    match value:
        case Enum():
            return str(value.value)
        case bytes():
            return f"{len(value)} bytes"
        case str():
            return value[:SHA_SHOWN] if len(value) == 64 else value
        case tuple():
            return "(" + ", ".join(map(shown, value)) + ")"
        case _:
            pass
    if not dataclasses.is_dataclass(value) or isinstance(value, type):
        return str(value)
    fields = [(field.name, getattr(value, field.name), field.default) for field in dataclasses.fields(value)]
    words = [f"{name}={shown(each)}" for name, each, default in fields if each != default]
    return f"{type(value).__name__}({', '.join(words)})"
