"""Replay a saved journal: show each event, and what the core decides now. Decisions that differ from the saved ones are marked.

Journals are saved when an invariant is violated, and by `corolistener journal save`. If this program decides
differently from the program that wrote the file, the step shows both decisions, and the exit status is 1. The journal of a
release with other types or fields is shown as it was recorded.
"""

import argparse
import json
from collections.abc import Iterator
from itertools import chain, islice
from typing import Any, NamedTuple

from corolistener.cli.common.outputs import ReplayedStep
from corolistener.cli.common.parser import Parser, add_redact_options, complain
from corolistener.engine import journal
from corolistener.host import text_files
from corolistener.wire import redact, values
from corolistener.wire.control.arguments import replace_control_characters

SHA_SHOWN = 8
BYTES_MOST = 32 << 20


class Step(NamedTuple):
    """A step as packed data (wire.values). `decided` holds the new actions if they differ from the recorded actions."""

    now: int
    event: Any
    recorded: list[Any]
    decided: list[Any] | None = None


def add_arguments(parser: Parser) -> None:
    """Add the arguments FILE [--redact|--no-redact] [--json]."""
    parser.add_argument("file", metavar="FILE", help="a journal file saved by corolistener")
    add_redact_options(parser)
    parser.add_argument("--json", action="store_true", help="print one JSON object per step; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Return 1 if a decision differs from the journal, else 0. Raises ConfigError if the file is not a journal."""
    saved = journal.parse(text_files.decode(text_files.read(args.file, BYTES_MOST, "a journal"), args.file), args.file)
    segment = journal.restore_segment(saved)
    replayed = list(_replay_steps(segment, brief=not args.json)) if segment is not None else []
    _print_steps(chain(replayed, (Step(*each) for each in islice(saved.steps, len(replayed), None))), args)
    differing = sum(step.decided is not None for step in replayed)
    verdict = f"{differing} with different decisions" if differing else "all decided as they were"
    if segment is None:
        verdict = "shown as recorded; they cannot be decided again, because another version of corolistener wrote this journal"
    elif len(replayed) < len(saved.steps):
        verdict += f"; those after step {len(replayed)} cannot be decided again, and are shown as recorded"
    if not args.json or segment is None or len(replayed) < len(saved.steps):
        (complain if args.json else print)(f"{len(saved.steps)} steps, {verdict}")
    return 1 if differing else 0


def _print_steps(steps: Iterator[Step], args: argparse.Namespace) -> None:
    before: int | None = None
    for step in steps:
        if args.json:
            print(_step_as_json(step, args.redact))
        else:
            for line in map(redact.mask_text if args.redact else str, _step_lines(step, before)):
                print(line if line.isprintable() else replace_control_characters(line))
        before = step.now


def _replay_steps(segment: journal.Segment, brief: bool) -> Iterator[Step]:
    for entry, decided in journal.replay(segment):
        # The actions may differ only in a secret that was redacted in the journal.
        same = decided == entry.actions or redact.mask_packed_value(values.pack(decided)) == values.pack(entry.actions)
        yield Step(*values.pack((*entry, None if same else decided), brief))


def _step_as_json(step: Step, redacted: bool) -> str:
    frame: ReplayedStep = {"now_ms": step.now, "event": step.event, "actions": step.recorded}
    if step.decided is not None:
        frame |= {"actions": step.decided, "recorded": step.recorded}
    return json.dumps(redact.mask_packed_value(frame) if redacted else frame)


def _step_lines(step: Step, before: int | None) -> Iterator[str]:
    """Yield the output lines for one step: the event and the time since the previous event, then the actions. If the replay
    differs, `-` marks the actions in the journal and `+` marks the new actions."""
    yield f"{step.now} ms" + (f" (+{step.now - before})" if before is not None else "") + f"  {format_packed(step.event)}"
    if step.decided is None:
        for action in step.recorded:
            yield f"    {format_packed(action)}"
    else:
        yield "    DIFFERENT DECISION: - in the journal, + now"
        for sign, actions in (("-", step.recorded), ("+", step.decided)):
            for action in actions:
                yield f"  {sign} {format_packed(action)}"
    yield ""


def format_packed(data: Any) -> str:
    """Format packed data as one human-readable line. Bytes and hashes are shortened."""
    match data:
        case str():
            return data[:SHA_SHOWN] if len(data) == 64 else data
        case list():
            return "(" + ", ".join(map(format_packed, data)) + ")"
        case {"!": "bytes", "v": str(encoded)}:
            return f"{len(encoded.rstrip('=')) * 3 // 4} bytes"
        case {"!": _, "v": value} if len(data) == 2:  # a member of an enumeration, or a collection
            return format_packed(value)
        case dict():
            words = [f"{name}={format_packed(each)}" for name, each in data.items() if name != "!"]
            return f"{data.get('!', '')}({', '.join(words)})"
        case _:
            return str(data)
